"""The rarer answers of the preflight. tests/first_contacts has the usual ones, on nodes."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from weave_gossip.config import Config
from weave_installer.preflight.gate import Preflight
from weave_installer.preflight.other_network import Sight, find
from weave_installer.ranges import clashes, old_pods
from weave_installer.ranges.objections import ENOUGH_NODES, Objections
from weave_kubernetes.survey import prefixes
from weave_kubernetes.testing.fixtures import server
from weave_kubernetes.testing.foreign import (
    CALICO_V1,
    define_cluster_policies,
    delete_definition,
    put_foreign,
)
from weave_runtime.filesystem import conflists
from weave_runtime.filesystem.conflists import Conflist, Conflists, Rank
from weave_runtime.problems import problem_file
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

READY, SERVED = {"type": "Ready", "status": "True"}, {"reason": "WeaveIsUp"}
FLANNEL = Conflist("10-flannel.conflist", "cbr0", "flannel", Rank.BEFORE_OURS)
CALICO = Conflist("10-calico.conflist", "k8s-pod-network", "calico", Rank.BEFORE_OURS)
LATER = Conflists(others=(Conflist("50-x.conflist", "x", "bridge", Rank.AFTER_OURS),))
RANGES = prefixes("10.42.0.0/16,fd42::/56")
CONFIGMAP = "/api/v1/namespaces/kube-system/configmaps/weave-net"


def node(*conditions, name="n1", arguments=(), **spec):
    annotations = {"k3s.io/node-args": json.dumps(arguments)} if arguments else {}
    metadata = {"name": name, "annotations": annotations}
    return {"metadata": metadata, "spec": spec, "status": {"conditions": list(conditions)}}


def pod(address, on="n1", state="running", since="2027"):
    status = {"phase": "Running", "startTime": since, "podIPs": [{"ip": address}]}
    return {
        "metadata": {"namespace": "a", "name": f"at-{address}"},
        "spec": {"nodeName": on},
        "status": status | {"containerStatuses": [{"state": {state: {}}}]},
    }


def agent(name):
    metadata = {"namespace": "net", "ownerReferences": [{"kind": "DaemonSet", "name": name}]}
    volumes = [{"hostPath": {"path": "/etc/cni/net.d"}}]
    return {"metadata": metadata, "spec": {"hostNetwork": True, "volumes": volumes}}


@pytest.mark.parametrize(
    ("pods", "is_serving"),
    [
        ([pod("10.9.0.2")], True),
        ([agent("x-agent")], True),
        ([agent("kube-multus-ds")], False),
        ([pod("10.9.0.2", state="terminated")], False),
    ],
)
def test_conflist_after_ours_counts_only_with_a_sign_of_life(pods, is_serving):
    assert bool(find(Sight(node(READY), LATER, pods))) == is_serving


@pytest.mark.parametrize(
    ("arguments", "is_serving"),
    [
        (["server", "--flannel-backend", "wireguard-native"], True),
        (["server", "--flannel-backend", "vxlan", "--flannel-backend", "none"], False),
    ],
)
def test_last_backend_of_a_k3s_server_counts(arguments, is_serving):
    assert bool(find(Sight(node(), Conflists(), servers=[node(arguments=arguments)]))) == is_serving


def test_steps_for_kind_restart_its_containers():
    on_kind = node(providerID="kind://docker/try/try-worker")

    found = find(Sight(on_kind, Conflists(others=(FLANNEL,))))

    assert "$(kind get nodes --name try); do docker exec $node rm -f" in found.remedy


def test_steps_for_calico_offer_the_move_and_take_one_node_at_a_time():
    found = find(Sight(node(), Conflists(others=(CALICO,)), [agent("calico-node")]))

    assert found.remedy.startswith("Run `kubectl weave migration check`")
    assert (
        "node by node, remove /etc/cni/net.d/10-calico.conflist and reboot at once" in found.remedy
    )


def gate_of(server, tmp_path, found):
    (tmp_path / "gossip").mkdir()
    conflists.write(tmp_path, found)
    socket = tmp_path / "gossip/api.sock"
    config = Config(kube_node="n1", run_dir=tmp_path, socket_path=socket, http_addr="")
    return Preflight(server.client(), config)


@asynccontextmanager
async def waiting_beside_calico(server, tmp_path):
    """Gives a function that reads the problems."""
    await server.put("/api/v1/nodes/n1", node(READY))
    gate = gate_of(server, tmp_path, Conflists(others=(CALICO,)))
    waiting = asyncio.create_task(gate.await_free_node())
    await eventually(lambda: problem_file.read(tmp_path / "gossip"))
    yield lambda: problem_file.read(tmp_path / "gossip")
    await cancel_until_done(waiting)


async def test_waiting_agent_names_foreign_policies_before_the_first_step(server, tmp_path):
    await put_foreign(server, CALICO_V1, "globalnetworkpolicies", "vault")

    async with waiting_beside_calico(server, tmp_path) as problems:
        (found,) = problems()

    assert found.remedy.startswith(
        "First rewrite these policies as NetworkPolicy or ClusterNetworkPolicy, because weave-net "
        "does not enforce them: Calico's GlobalNetworkPolicy vault. "
    )


async def test_waiting_agent_says_which_policies_it_may_not_list(server, tmp_path):
    await put_foreign(server, CALICO_V1, "globalnetworkpolicies", "vault")
    server.forbidden |= {"globalnetworkpolicies", "policy.networking.k8s.io"}

    async with waiting_beside_calico(server, tmp_path) as problems:
        (found,) = problems()

    assert found.cause.startswith("Calico serves this node")
    assert "cannot list them: Calico's GlobalNetworkPolicy" in found.remedy


async def test_waiting_agent_reports_policies_that_vanish_with_their_crd(server, tmp_path):
    await define_cluster_policies(server, "shut")

    async with waiting_beside_calico(server, tmp_path) as problems:
        await delete_definition(server)
        await eventually(lambda: len(problems()) == 2)

        assert [each.kind for each in problems()] == ["other-network", "policies-lost"]
    assert "shut" in str(server.objects["/api/v1/nodes/n1"]["metadata"]["annotations"])


@pytest.mark.parametrize("is_away", [False, True])
async def test_node_that_we_serve_passes_at_a_boot(server, tmp_path, is_away):
    await server.put("/api/v1/nodes/n1", node(READY, SERVED))
    server.is_away = is_away
    gate = gate_of(server, tmp_path, Conflists(has_ours=True, others=(FLANNEL,)))

    await gate.await_free_node()

    assert not gate.is_new


@pytest.mark.parametrize(("count", "size"), [(400, 25_000), (10, 1_000_000)])
async def test_new_node_with_a_long_list_of_pods_passes(server, tmp_path, count, size):
    await server.put("/api/v1/nodes/n1", node())
    ended = {"spec": {"nodeName": "n1", "padding": "x" * size}, "status": {"phase": "Succeeded"}}
    for number in range(count):
        await server.put(f"/api/v1/namespaces/kube-system/pods/{number}", ended)
    gate = gate_of(server, tmp_path, Conflists())

    async with asyncio.timeout(10):
        await gate.await_free_node()

    assert gate.is_new


async def test_node_that_was_never_switched_passes_at_the_end_of_a_migration(server, tmp_path):
    beside = node(READY)
    beside["metadata"]["annotations"]["weave-net.io/migration"] = "beside"
    await server.put("/api/v1/nodes/n1", beside)
    gate = gate_of(server, tmp_path, Conflists(others=(FLANNEL,)))

    async with asyncio.timeout(10):
        await gate.await_free_node()

    assert not gate.is_new


@pytest.mark.parametrize("metadata", [{}, {"deletionTimestamp": "2027"}])
def test_deleted_pod_of_weave_net_holds_no_node_back(metadata):
    old = {"metadata": metadata, "spec": {"containers": [{"image": "weaveworks/weave-kube:2.8.1"}]}}

    assert bool(find(Sight(node(), Conflists(), labelled=[old]))) == (not metadata)


@pytest.mark.parametrize(
    ("servers", "waits"), [("10.42.0.53,fd42::53", True), ("192.168.1.1,10.42.0.53", False)]
)
def test_node_waits_only_if_it_would_lose_all_name_servers(servers, waits):
    host = clashes.HostNetwork(name_servers=prefixes(servers))

    assert bool(clashes.find_blocking(RANGES, host, ())) == waits
    assert clashes.find(RANGES, host)


@pytest.mark.parametrize(
    ("found", "kind"),
    [(Conflists(has_ours=True, others=(FLANNEL,)), "other-network"), (Conflists(), "api-server")],
)
async def test_reused_machine_and_one_without_the_api_server_wait(server, tmp_path, found, kind):
    await server.put("/api/v1/nodes/n1", node(READY))
    server.is_away = kind == "api-server"
    waiting = asyncio.create_task(gate_of(server, tmp_path, found).await_free_node())

    await eventually(lambda: problem_file.read(tmp_path / "gossip"))

    assert [each.kind for each in problem_file.read(tmp_path / "gossip")] == [kind]
    assert not waiting.done()
    await cancel_until_done(waiting)


@pytest.mark.parametrize(
    ("host", "is_clash"),
    [
        (clashes.HostNetwork(addresses=prefixes("10.42.3.1")), True),
        (clashes.HostNetwork(name_servers=prefixes("10.42.9.10")), False),
        (clashes.HostNetwork(routes=tuple((each, "") for each in RANGES)), True),
    ],
)
def test_clash_is_what_the_range_hides_outside_of_services(host, is_clash):
    assert bool(clashes.find(RANGES, host, prefixes("10.42.9.0/24"))) == is_clash


def test_node_of_a_large_cluster_writes_only_a_new_objection():
    heard = Objections(tuple(sorted(map(str, range(ENOUGH_NODES)))))

    assert heard.with_those_of("late", clashes.HostNetwork()) == heard
    assert heard.with_those_of(
        "late", clashes.HostNetwork(addresses=prefixes("10.32.0.1"))
    ).clashing


async def test_addresses_of_old_pods_and_subnets_of_other_networks_are_reserved(server):
    await server.put(CONFIGMAP, {"metadata": {"creationTimestamp": "2026"}})
    await server.put("/api/v1/nodes/n1", node(SERVED))
    await server.put("/api/v1/nodes/n2", node(name="n2", podCIDRs=["10.42.2.0/24"]))
    pods = (
        pod("10.42.0.1"),
        pod("fd42::2", since="2025"),
        pod("10.42.0.3"),
        pod("10.42.0.4", since="2025", state="terminated"),
        pod("10.42.2.5", on="n2"),
        pod("10.9.0.6", on="n2"),
    )
    for number, each in enumerate(pods):
        await server.put(f"/api/v1/namespaces/a/pods/{number}", each)

    found = await old_pods.read(server.client(), "n1", CONFIGMAP, RANGES, prefixes("10.42.0.3"))

    assert found.reserved == prefixes("10.42.0.3,10.42.2.0/24,10.42.2.5,fd42::2")
    assert tuple(address for _, address in found.here) == prefixes("10.42.0.3,fd42::2")
