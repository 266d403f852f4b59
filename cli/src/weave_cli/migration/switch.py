"""`kubectl weave migration switch`: moves nodes and their pods to the other network, in turn.

All progress is in the cluster, so a second run continues. The annotation SWITCHING marks a node
that is not done, and holds the controllers to wait for. The API server records who cordoned it.
"""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable, Sequence

from weave_cli.console.failure import Failure, Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.migration import drain
from weave_cli.migration.objects import SWITCHING, Cluster, is_interrupted, is_labelled, state
from weave_cli.migration.status import next_step
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes.answers import Object
from weave_kubernetes.migration import LABEL
from weave_kubernetes.objects import full_name, names
from weave_kubernetes.old_networks import k3s
from weave_kubernetes.survey import prefixes

# Tests the network of a node, and says what passed. Raises Failure.
CheckNetwork = Callable[[str], str]

PAUSE_S = 2.0
_MANAGER = "weave-migration"
_SOME = 5


class Switch:
    """One run of the command."""

    def __init__(self, kubectl: Kubectl, options: argparse.Namespace, check: CheckNetwork) -> None:
        self._kubectl = kubectl
        self._options = options
        self._check = check
        self._is_back: bool = options.back
        self._goal = "beside" if self._is_back else "switched"
        self._cluster = self._read_cluster()
        left = "IPALLOC_RANGE" if self._is_back else "WEAVE_MIGRATION_FROM"
        self._left = prefixes(self._cluster.own(left))
        self._prefix = ""

    def run(self) -> int:
        """Returns 1 at the first fault. Raises Unusable before it has changed anything."""
        nodes = self._chosen()
        for number, node in enumerate(nodes, 1):
            name = full_name(node)
            self._prefix = f"[{number}/{len(nodes)}] {name}:"
            try:
                self._move(name)
            except Failure as fault:
                warn(f"ERROR: {name}: {fault}\n{self._ways_on(name)}")
                return 1
            except KeyboardInterrupt:
                warn(self._ways_on(name))
                raise
        if not self._is_back:
            say(f"Next: {next_step(self._read_cluster())}")
        return 0

    def _chosen(self) -> list[Object]:
        cluster, wanted = self._cluster, list(dict.fromkeys(self._options.nodes))
        if bool(wanted) == self._options.all:
            raise Unusable("give the names of nodes, or --all")
        if not cluster.own("WEAVE_MIGRATION_FROM"):
            raise Unusable("no migration is in progress: see `kubectl weave migration status`")
        if self._is_back and cluster.moves_from_k3s:
            if not k3s.runs_flannel(cluster.nodes):
                raise Unusable("--back: the server of k3s has flannel-backend: none")
        elif self._is_back and not cluster.old_daemonsets:
            raise Unusable("--back: the DaemonSet of the old network is gone")
        known = {full_name(node): node for node in cluster.nodes}
        if unknown := [name for name in wanted if name not in known]:
            raise Unusable(f"there is no node {', '.join(unknown)}")
        # An agent that has not reported yet will do so. A node with Windows has none.
        agents = cluster.agents or {}
        served = {pod["spec"].get("nodeName") for pod in cluster.pods if _is_of(agents, pod)}
        if bare := [name for name in wanted if name not in served]:
            raise Unusable(f"no agent of weave-net runs on {', '.join(bare)}")
        nodes = [known[name] for name in wanted or sorted(served & known.keys())]
        return sorted(nodes, key=lambda node: not is_interrupted(node))

    def _move(self, name: str) -> None:
        node = self._node(name)
        is_there = state(node) == self._goal and is_labelled(node) != self._is_back
        if is_there and not is_interrupted(node) and not self._pods_to_move(name):
            self._say("nothing to do")
            return
        allowed = _allowances(node)
        self._note(name, allowed, labels={LABEL: None if self._is_back else "true"})
        self._wait("its agent", lambda: self._why_not_switched(name))
        self._say(f"new pods get {'the old network' if self._is_back else 'weave-net'}")
        is_ours = self._cordon(name)
        # No pod is evicted unless a new one works here.
        self._check_network(name)
        if pods := self._pods_to_move(name):
            self._require_consent(name, pods)
            before = drain.allowances(pods, self._pods_of(drain.allowances(pods, ())))
            allowed = before | allowed
            self._note(name, allowed)
            self._say(f"evicting {names(pods, _SOME)}")
            self._wait("evictions", lambda: self._evict(name))
            self._check_network(name)
        self._uncordon(name)
        if "readiness" not in self._options.skip:
            self._wait("pods to be ready", lambda: self._lagging(allowed, all_run=is_ours))
        self._note(name, None)
        self._say("done" if is_ours else "done; it was cordoned before, and stays so")

    def _why_not_switched(self, name: str) -> str:
        now = state(self._node(name))
        return "" if now == self._goal else f"it reports {now or 'nothing'}"

    def _cordon(self, name: str) -> bool:
        """Returns False if someone else has done it."""
        node = self._node(name)
        if node["spec"].get("unschedulable"):
            return _has_our_cordon(node)
        self._patch(name, {"spec": {"unschedulable": True}})
        self._say("cordoned")
        return True

    def _uncordon(self, name: str) -> None:
        if _has_our_cordon(self._node(name)):
            self._patch(name, {"spec": {"unschedulable": None}})
            self._say("uncordoned")

    def _check_network(self, name: str) -> None:
        if "network" not in self._options.skip:
            self._say("testing the network")
            self._say(self._check(name))

    def _require_consent(self, name: str, pods: Sequence[Object]) -> None:
        if reasons := self._refusals(pods):
            self._uncordon(name)
            raise Failure(reasons)

    def _refusals(self, pods: Sequence[Object]) -> str:
        force, deletes_data = self._options.force, self._options.delete_emptydir_data
        return "; ".join(drain.refusals(pods, force=force, deletes_data=deletes_data))

    def _evict(self, name: str) -> str:
        """Asks once for each pod. Returns what is left."""
        pods = self._pods_to_move(name)
        # A pod that was starting may have reported its address only now.
        if reasons := self._refusals(pods):
            raise Failure(reasons)
        answers = [(pod, self._ask_to_evict(pod)) for pod in pods if not drain.is_ending(pod)]
        if held := [pod for pod, refusal in answers if "disruption budget" in refusal]:
            return f"a PodDisruptionBudget holds {names(held, _SOME)}"
        for pod, refusal in answers:
            if refusal:
                return f"{full_name(pod)}: {refusal}"
        left = pods and self._pods_to_move(name)
        return f"{names(left, _SOME)} must end" if left else ""

    def _ask_to_evict(self, pod: Object) -> str:
        """Returns the refusal, if any."""
        metadata = {key: pod["metadata"][key] for key in ("namespace", "name")}
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": metadata,
            # A StatefulSet gives the next pod the same name.
            "deleteOptions": {"preconditions": {"uid": pod["metadata"]["uid"]}},
        }
        path = "/api/v1/namespaces/{namespace}/pods/{name}/eviction".format_map(metadata)
        try:
            self._kubectl.run("create", f"--raw={path}", "--filename=-", stdin=json.dumps(eviction))
        except Unusable as error:
            # kubectl does not print the HTTP status, and a webhook says "later" in its own words.
            # So only a missing right is final.
            if "cannot create resource" in str(error):
                raise
            if "(NotFound)" not in str(error) and "(Conflict)" not in str(error):
                return str(error).rpartition("/eviction: ")[2]
        return ""

    def _lagging(self, allowed: dict[str, drain.Before], *, all_run: bool) -> str:
        """Without `all_run` the node stays cordoned, so a pod may find no node."""
        found = self._pods_of(allowed)
        lacking = [
            f"{owner} has {count} of {wanted} pods"
            for owner, count in drain.shortfalls(allowed, found).items()
            if count < (wanted := self._wanted(owner, count, allowed[owner].pods))
        ]
        if lacking:
            return f"{', '.join(lacking[:_SOME])} (`--skip readiness` accepts that)"
        pods = [pod for pod in found if all_run or "nodeName" in pod["spec"]]
        return names(drain.lagging(allowed, pods), _SOME)

    def _wanted(self, owner: str, count: int, before: int) -> int:
        """A controller that cannot be read wants as many pods as before."""
        try:
            namespace, kind, name = owner.split("/")
            found = self._kubectl.objects(kind, namespace, name)
        except Unusable, ValueError:
            return before
        if found:
            return drain.still_wanted(found[0], before)
        # While it has pods, it may be a kind of the same name in another API group.
        return before if count else 0

    def _wait(self, what: str, obstacle: Callable[[], str]) -> None:
        end, shown = time.monotonic() + self._options.wait, ""
        while now := obstacle():
            if time.monotonic() >= end:
                raise Failure(f"waited {self._options.wait} s for {what}: {now}")
            if now != shown:
                self._say(f"waiting for {what}: {now}")
            shown = now
            time.sleep(PAUSE_S)

    def _ways_on(self, name: str) -> str:
        back = (
            "" if self._is_back else f" `kubectl weave migration switch {name} --back` reverses it."
        )
        return f"{name} is not done, and may be cordoned. The same command continues.{back}"

    def _read_cluster(self) -> Cluster:
        return Cluster(*map(self._kubectl.objects, ("nodes", "pods", "daemonsets")))

    def _node(self, name: str) -> Object:
        words = "get", "node", name, "--output=json", "--show-managed-fields"
        return dict(json.loads(self._kubectl.run(*words)))

    def _pods_to_move(self, name: str) -> list[Object]:
        here = f"--field-selector=spec.nodeName={name}"
        listed = self._kubectl.run("get", "pods", "--all-namespaces", "--output=json", here)
        return Cluster([], json.loads(listed)["items"], []).pods_in(self._left)

    def _pods_of(self, allowed: dict[str, drain.Before]) -> list[Object]:
        return [
            pod for ns in drain.namespaces(allowed) for pod in self._kubectl.objects("pods", ns)
        ]

    def _note(self, name: str, allowed: dict[str, drain.Before] | None, **metadata: Object) -> None:
        text = None if allowed is None else json.dumps(allowed)
        self._patch(name, {"metadata": {"annotations": {SWITCHING: text}, **metadata}})

    def _patch(self, name: str, changes: Object) -> None:
        options = "--type=merge", f"--field-manager={_MANAGER}", f"--patch={json.dumps(changes)}"
        self._kubectl.run("patch", "node", name, *options)

    def _say(self, text: str) -> None:
        say(f"{self._prefix} {text}")


def _is_of(daemonset: Object, pod: Object) -> bool:
    owners = pod["metadata"].get("ownerReferences", ())
    return any(each.get("uid") == daemonset["metadata"]["uid"] for each in owners)


def _has_our_cordon(node: Object) -> bool:
    """Whoever uncordons the node and cordons it again takes the field over."""
    return any(
        each.get("manager") == _MANAGER
        and "f:unschedulable" in each.get("fieldsV1", {}).get("f:spec", {})
        for each in node["metadata"].get("managedFields", ())
    )


def _allowances(node: Object) -> dict[str, drain.Before]:
    text = node["metadata"].get("annotations", {}).get(SWITCHING, "{}")
    try:
        return {owner: drain.Before(*map(int, each)) for owner, each in json.loads(text).items()}
    except (ValueError, TypeError, AttributeError) as error:
        raise Failure(f"cannot read its annotation {SWITCHING}: remove it") from error
