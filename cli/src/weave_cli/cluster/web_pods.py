"""Finds or starts the page in a pod for `kubectl weave web`, and again when it loses the pod."""

from __future__ import annotations

import argparse
import contextlib
import queue
import re
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, NoReturn
from urllib.parse import SplitResult

from weave_cli.carrier.channel import OLDER
from weave_cli.cluster.agents import Agents, is_ready, place, place_of_agent
from weave_cli.cluster.web_proxy import Proxy
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_cli.sources.kubectl import Kubectl
from weave_cli.web.announcement import announced
from weave_kubernetes.answers import Object

_SERVE = f"""
from weave_cli.web import command
if not hasattr(command, "for_plugin"):
    sys.exit({OLDER!r})
command.for_plugin()
"""
_FORWARDED = re.compile(r"127\.0\.0\.1:(\d+)")
_PAUSE_S = 2.0
# A port-forward to a node that is cut off neither answers nor ends.
SILENCE_S = 15.0


class _Page(NamedTuple):
    pod: Object
    address: SplitResult
    # In the pod of `web.enabled`.
    is_permanent: bool


class Pages:
    """Keeps a proxy connected to the page of some pod. Methods raise Unusable."""

    def __init__(self, proxy: Proxy, options: argparse.Namespace) -> None:
        self._proxy = proxy
        self._options = options
        self._last: _Page | None = None
        # The pod of `web.enabled` as it was last used.
        self._permanent: _Page | None = None
        self._has_begun = False

    @property
    def is_permanent(self) -> bool:
        """Whether the page is that of `web.enabled`, which reaches all nodes."""
        return self._last is not None and self._last.is_permanent

    def keep(self, agents: Agents, on_first: Callable[[], None]) -> NoReturn:
        """Fails only if it never reaches a page. It closes `agents.kubectl`."""
        session, told = agents.kubectl, ""
        while True:
            with contextlib.closing(session):
                try:
                    present = Agents(session, self._options) if self._has_begun else agents
                    self._use(present, on_first)
                except Unusable as error:
                    if not self._has_begun:
                        raise
                    if told != (told := str(error)):
                        warn(f"{error}; looking for the page again")
                finally:
                    self._proxy.lead_to(None)
            time.sleep(_PAUSE_S / 2)
            session = session.another()

    def _use(self, agents: Agents, on_first: Callable[[], None]) -> NoReturn:
        page = None if self._options.node else _running(agents)
        # Its pod counts as ready for a while after its node is gone.
        if page is None or (self._last and page.address == self._last.address):
            page = _started(agents, self._last.pod if self._last else None, page)
        self._last = page
        self._permanent = page if page.is_permanent else self._permanent
        name, faults = page.pod["metadata"]["name"], list[str]()
        words = agents.kubectl, page, faults
        threading.Thread(target=self._forward, args=words).start()
        heard, is_first = time.monotonic(), True
        while not agents.kubectl.closed.wait(0.05 if is_first else _PAUSE_S):
            if self._proxy.reaches_page(SILENCE_S):
                heard, is_first = time.monotonic(), False
                if not self._has_begun:
                    self._has_begun = True
                    on_first()
            elif time.monotonic() - heard >= (SILENCE_S if self._has_begun else agents.timeout_s):
                raise Unusable(f"the page in {name} does not answer")
            if self._permanent and not page.is_permanent and not is_first:
                back = _running(agents)
                if back and back.address != self._permanent.address:
                    raise Unusable("the pod of web.enabled is back")
        raise Unusable(faults[0] if faults else f"the page in {name} has ended")

    def _forward(self, kubectl: Kubectl, page: _Page, faults: list[str]) -> None:
        """Begins again if a connection breaks, because kubectl then ends."""
        ports: list[str] = []

        def take(line: str) -> None:
            if not ports and (local := _FORWARDED.search(line)):
                ports.append(local[1])
                self._proxy.lead_to((int(local[1]), page.address.path))

        words = "port-forward", *place(page.pod), "--address=127.0.0.1", f":{page.address.port}"
        while not kubectl.closed.is_set():
            try:
                kubectl.run(*words, on_line=take)
            except Unusable as error:
                if not ports:
                    faults.append(str(error))
            if not ports:
                kubectl.close()
            elif not kubectl.closed.is_set():
                self._proxy.lead_to(None)
                ports.clear()
                kubectl.closed.wait(_PAUSE_S / 4)


def _running(agents: Agents) -> _Page | None:
    """The page of `web.enabled`."""
    pods = agents.kubectl.objects("pods", agents.namespace, labels=f"app={agents.name}-web")
    for pod in filter(is_ready, pods):
        try:
            log = agents.kubectl.run("logs", *place(pod), timeout_s=SILENCE_S)
        except Unusable as error:
            warn(str(error))
            continue
        if address := announced(log):
            return _Page(pod, address, is_permanent=True)
    return None


def _started(agents: Agents, lost: Object | None, otherwise: _Page | None) -> _Page:
    """Starts the page in an agent. Its end closes `agents.kubectl`."""

    def serve(node: str, lines: queue.Queue[str]) -> None:
        try:
            where = place_of_agent(agents.pod(node))
            done = agents.kubectl.python(
                where, _SERVE, timeout_s=agents.timeout_s, on_line=lines.put
            )
            lines.put(done.cause)
        except Unusable as error:
            lines.put(str(error))
        if node in serving:
            agents.kubectl.close()

    def rank(node: str) -> tuple[bool, str]:
        """A rollout has already replaced the newest agent."""
        pod = agents.pods[node]
        is_other = not lost or lost["spec"]["nodeName"] != node
        return is_other, pod["metadata"].get("creationTimestamp", "")

    ready = (node for node in sorted(agents.alive) if is_ready(agents.pods[node]))
    serving, causes = set[str](), []
    for node in agents.candidates(*sorted(ready, key=rank, reverse=True)):
        lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=serve, args=(node, lines)).start()
        try:
            first = lines.get(timeout=agents.timeout_s)
        except queue.Empty:
            first = f"no answer in {agents.timeout_s} s"
        if address := announced(first):
            serving.add(node)
            warn(f"The map has all nodes. The table of connections has only those of {node}.")
            return _Page(agents.pods[node], address, is_permanent=False)
        causes.append(f"{node}: {first}")
    if otherwise:
        return otherwise
    raise Unusable(f"no node could start the page: {'; '.join(causes)}")
