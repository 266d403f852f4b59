"""Runs `weave web` until it is interrupted."""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from weave_cli.console.failure import Failure
from weave_cli.web.access import Access
from weave_cli.web.announcement import announcement
from weave_cli.web.documents import Follower
from weave_cli.web.node_source import NodeSource
from weave_cli.web.recorder import Recorder
from weave_cli.web.server import Server, read_files
from weave_cli.web.source import Source
from weave_client import RUN_DIR
from weave_model.errors import DomainError

# The page shows the last hour, so a longer record is of no use. `kubectl exec` does not end a
# command whose terminal is gone.
IDLE_S = 3600.0
_KEY_BYTES = 16

# The text to print, for the port and the key.
Greet = Callable[[int, str], str]


def for_plugin() -> None:
    """Serves the page in an agent for `kubectl weave web`."""
    try:
        web(Access(os.environ.get("WEAVE_RUN_DIR") or RUN_DIR), 0, greet=announcement)
    except Failure as error:
        sys.exit(str(error))


def web(
    access: Access, port: int, *, idle_s: float | None = IDLE_S, greet: Greet | None = None
) -> tuple[str, int]:
    """Serves the page. Ends after `idle_s` without a browser."""
    if not {"lit-html.js", "dagre.js"} <= read_files().keys():
        raise Failure(
            "a library of the page is missing: install weave-net again where the npm registry"
            " can be reached, or run `make front-end` in a checkout"
        )
    # The page itself shows that gossip is down.
    logging.getLogger("weave_runtime.rpc.client").setLevel(logging.ERROR)
    try:
        asyncio.run(_serve_node(access, port, idle_s, greet))
    except TimeoutError:
        return "No browser has opened the page for an hour, so the command exits.", 0
    except DomainError as error:
        raise Failure(str(error)) from error
    return "", 0


async def serve(
    source: Source,
    port: int,
    *work: Callable[[], Coroutine[Any, Any, None]],
    idle_s: float | None = None,
    recorder: Recorder | None = None,
    greet: Greet | None = None,
) -> None:
    """Records the cluster and serves its page until it is cancelled. `work` runs next to it.
    `recorder` may have a record already.

    Raises TimeoutError after `idle_s` without a browser.
    """
    recorder = recorder or Recorder(source)
    key = secrets.token_urlsafe(_KEY_BYTES)
    async with asyncio.timeout(idle_s) as rest:

        def note_browser() -> None:
            if idle_s is not None and not rest.expired():
                rest.reschedule(asyncio.get_running_loop().time() + idle_s)

        async with (
            Server(port, key, source, recorder, note_browser) as server,
            asyncio.TaskGroup() as tasks,
        ):
            greet = greet or (_greeting if idle_s else _greeting_for_log)
            print(greet(server.port, key), flush=True)
            for each in (recorder.run, *work):
                tasks.create_task(each())


def _greeting(port: int, key: str) -> str:
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        forward = f"kubectl port-forward -n NAMESPACE POD {port}"
    else:
        forward = f"ssh -L {port}:127.0.0.1:{port} NODE"
    return (
        f"The page: http://127.0.0.1:{port}/{key}/\n"
        f"From another machine, forward the port first:\n  {forward}\n"
        "Ctrl-C ends it."
    )


def _greeting_for_log(port: int, key: str) -> str:
    """`kubectl weave web` reads the last line in the log of the pod of `web.enabled`."""
    return f"{_greeting(port, key)}\n{announcement(port, key)}"


async def _serve_node(access: Access, port: int, idle_s: float | None, greet: Greet | None) -> None:
    async with access.fast() as fast:
        documents = Follower(fast)
        source = NodeSource(access, fast, documents)
        await serve(source, port, documents.run, idle_s=idle_s, greet=greet)
