"""The range that agents choose in a cluster, and the mismatches that they report."""

from __future__ import annotations

import asyncio
import base64
import json

import pytest

from weave_gossip.config import Config
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_installer.ranges import keeper
from weave_installer.ranges.choice import joined
from weave_kubernetes.survey import NODES, SERVED_MESSAGE, SERVICE_CIDRS, SYSTEM, WORKS, prefixes
from weave_kubernetes.testing.api_server import node
from weave_model.errors import StartError
from weave_model.prefix import Family
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.problems import problem_file
from weave_runtime.store import former_state
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

OLD, USUAL = "10.32.0.0/12", "10.244.0.0/16"
DUAL = "10.244.0.0/16,fd00:10:244::/56"
AGENTS = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
RECORD = f"{SYSTEM}/configmaps/weave-net"
# These times are before and after the creation of the DaemonSet.
EARLIER, LATER = "2024-12-01T00:00:00Z", "2025-02-01T00:00:00Z"


def sliced(*cidrs, name="n1", address="192.168.1.1"):
    return {f"{NODES}/{name}": node(name, address) | {"spec": {"podCIDRs": cidrs}}}


def rancher(kind, *words):
    item = node("n1", "192.168.1.1")
    item["metadata"]["annotations"] = {f"{kind}.io/node-args": json.dumps(words)}
    return {f"{NODES}/n1": item}


def proxy(text):
    return {f"{SYSTEM}/configmaps/kube-proxy": {"data": {"config.conf": text}}}


def by_prefix(prefix):
    return f"detectLocalMode: InterfaceNamePrefix\ndetectLocal: {{interfaceNamePrefix: {prefix}}}"


def prefix_flags(dashes, prefix):
    mode = "detect-local-mode=InterfaceNamePrefix"
    return dashes + mode, f"{dashes}pod-interface-name-prefix={prefix}"


def k3s_proxy(*options):
    words = ["agent", *(word for each in options for word in ("--kube-proxy-arg", each))]
    metadata = {"annotations": {"k3s.io/node-args": json.dumps(words)}}
    return {f"{NODES}/k3s": {"metadata": metadata}}


def kubeadm(networking):
    data = {"ClusterConfiguration": f"networking:\n  {networking}"}
    return {f"{SYSTEM}/configmaps/kubeadm-config": {"data": data}}


def program(name, *words, **fields):
    container = {"name": name, "command": [name, *words], **fields}
    return {f"{SYSTEM}/pods/{name}": {"spec": {"containers": [container]}}}


def service_cidr(*cidrs):
    return {f"{SERVICE_CIDRS}/kubernetes": {"spec": {"cidrs": cidrs}}}


def service(*addresses):
    return {"/api/v1/namespaces/default/services/one": {"spec": {"clusterIPs": addresses}}}


def pod(address, **spec):
    status = {"phase": "Running", "podIPs": [{"ip": address}]}
    item = {"spec": {"nodeName": "n1", **spec}, "status": status}
    return {"/api/v1/namespaces/default/pods/web": item}


async def fill(server, objects):
    for path, item in objects.items():
        metadata = {"name": path.rpartition("/")[2], "namespace": "default"}
        await server.put(path, {"metadata": metadata} | item)


def coordination(server):
    return ConfigMapCoordination(server.client(), "kube-system", "weave-net")


def agent(server, folder, given="", api_address="", **options):
    config = Config(
        kube_node="n1",
        run_dir=folder,
        socket_path=folder / "gossip" / "api.sock",
        http_addr="",
        range_from_cluster=True,
        ipalloc_range=prefixes(given),
        **options,
    )
    return keeper.RangeKeeper(server.client(), coordination(server), config, api_address)


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(keeper, "RETRY_S", 0.01)
    monkeypatch.setattr(keeper, "REPAIR_S", 0.01)


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ({}, OLD),
        (proxy(f"clusterCIDR: {DUAL}"), DUAL),
        (proxy("clusterCIDR: 10.244.0.1/16"), USUAL),
        (proxy("{ no yaml") | kubeadm("podSubnet: 10.233.64.0/18"), "10.233.64.0/18"),
        (proxy("clusterCIDR: 0.0.0.0/0") | sliced("10.244.1.0/24"), USUAL),
        (program("kube-controller-manager", f"--cluster-cidr={DUAL}"), DUAL),
        (rancher("k3s", "server"), "10.42.0.0/16"),
        (rancher("rke2", "server", "--cluster-cidr", DUAL), DUAL),
        (sliced("10.244.3.0/24", "fd00:10:244:3::/64"), DUAL),
        (sliced("10.42.1.0/24") | service_cidr("10.43.0.0/16"), "10.42.0.0/16"),
        (sliced("10.8.0.0/24") | sliced("10.9.0.0/24", name="n2"), "10.8.0.0/15"),
        (sliced("10.233.64.0/24") | service_cidr("10.233.0.0/18"), "10.233.64.0/18"),
        (sliced() | kubeadm("podSubnet: 192.168.0.0/16"), OLD),
        (sliced("192.168.0.0/24") | kubeadm("podSubnet: 192.168.0.0/16"), OLD),
        (sliced(address="10.40.0.7"), "10.48.0.0/12"),
        (service_cidr("10.43.0.0/16"), "10.48.0.0/12"),
        (service("10.43.0.1"), "10.48.0.0/12"),
        (service("None"), OLD),
        (service_cidr("fd00:32::/112"), "fd57:32::/48"),
    ],
)
async def test_first_install_takes_a_range_that_fits(server, tmp_path, objects, expected):
    await fill(server, objects)

    await agent(server, tmp_path).start((), ())

    assert joined(cluster_ranges.read(tmp_path).pods) == expected


async def test_option_replaces_the_pod_cidr_of_a_first_install(server, tmp_path):
    await fill(server, sliced("10.244.0.0/24"))

    assert joined(await agent(server, tmp_path, first_range=prefixes(OLD)).start((), ())) == OLD


async def test_nodes_agree_when_they_start_at_once_or_later(server, tmp_path):
    proposals = [prefixes(f"10.{number}.0.0/16") for number in range(3)]

    first = await asyncio.gather(*(agent(server, tmp_path).start((), each) for each in proposals))
    later = await agent(server, tmp_path).start((), ())

    assert set(first) == {later}


@pytest.mark.parametrize("is_away", [False, True])
@pytest.mark.parametrize("used", [OLD, ""])
async def test_node_keeps_its_range(server, tmp_path, is_away, used):
    await fill(server, sliced("10.244.0.0/24"))
    server.is_away = is_away

    assert joined(await agent(server, tmp_path).start(prefixes(used), prefixes(OLD))) == OLD


async def test_new_node_takes_the_range_of_agents_of_an_earlier_release(server, tmp_path):
    variable = {"name": "IPALLOC_RANGE", "value": f"{OLD},fd00::/48"}
    await fill(server, sliced("10.244.0.0/24") | program("gossip", env=[variable]))

    assert joined(await agent(server, tmp_path).start((), ())) == variable["value"]


async def test_ring_without_a_record_has_the_former_default(server, tmp_path, monkeypatch):
    monkeypatch.setattr(keeper, "PATIENT_LOOKS", 1)
    await fill(server, sliced("10.244.0.0/24"))
    await coordination(server).compare_and_swap("ipam/genesis/4", 0, b"seeds")

    assert joined(await agent(server, tmp_path).start((), ())) == OLD


async def test_new_node_waits_until_a_lost_record_is_back(server, tmp_path):
    objects = sliced("10.244.0.0/24")
    objects[f"{NODES}/n1"]["status"]["conditions"] = [{"reason": WORKS}]
    await fill(server, objects)
    running = agent(server, tmp_path)
    await running.start(prefixes(OLD), ())

    joining = asyncio.create_task(agent(server, tmp_path).start((), ()))
    await eventually(lambda: server.requests.count(f"GET {RECORD}") > 2)
    keeping = asyncio.create_task(running.keep_record())

    assert joined(await joining) == OLD
    await cancel_until_done(keeping)


def served_pod(address, since=LATER, reason=WORKS, served_since=LATER, message=SERVED_MESSAGE):
    """A pod on n2, and a DaemonSet of January 2025."""
    ((path, item),) = pod(address, nodeName="n2").items()
    item["status"] |= {"startTime": since, "containerStatuses": [{"state": {"running": {}}}]}
    other = node("n2", "192.168.1.2")
    report = {"reason": reason, "message": message, "lastTransitionTime": served_since}
    other["status"]["conditions"] = [{"type": "NetworkUnavailable", "status": "False", **report}]
    agents = {"metadata": {"name": "weave-net", "creationTimestamp": "2025-01-01T00:00:00Z"}}
    return {path: item, f"{NODES}/n2": other, AGENTS: agents}


async def waiting(server, folder):
    """Starts an agent, and returns its task and its problem."""
    (folder / "gossip").mkdir(exist_ok=True)
    joining = asyncio.create_task(agent(server, folder).start((), ()))
    await eventually(lambda: joining.done() or problem_file.read(folder / "gossip"))
    assert not joining.done(), joining.result()
    return joining, problem_file.read(folder / "gossip")[0]


@pytest.mark.parametrize(
    ("key", "has_pods"), [("", False), ("", True), ("ipam/genesis/4", False), ("ranges", False)]
)
async def test_node_waits_for_the_range_of_running_pods(
    server, tmp_path, monkeypatch, key, has_pods
):
    monkeypatch.setattr(former_state, "has_pods", lambda: has_pods)
    monkeypatch.setattr(keeper, "PATIENT_LOOKS", 0)
    await fill(server, served_pod("10.244.0.7"))
    if key:
        await coordination(server).compare_and_swap(key, 0, OLD.encode())

    joining, problem = await waiting(server, tmp_path)

    assert "pods run on n2" in problem.cause
    assert "10.244.0.7" in problem.cause
    await coordination(server).compare_and_swap("ranges", int(key == "ranges"), USUAL.encode())
    assert joined(await joining) == USUAL
    assert problem_file.read(tmp_path / "gossip") == []


async def test_new_node_waits_for_pods_that_are_older_than_a_recreated_daemon_set(
    server, tmp_path, monkeypatch
):
    monkeypatch.setattr(keeper, "PATIENT_LOOKS", 0)
    await fill(server, served_pod("10.244.0.7", EARLIER, served_since=EARLIER))

    joining, problem = await waiting(server, tmp_path)

    assert "pods run on n2" in problem.cause
    await coordination(server).compare_and_swap("ranges", 0, USUAL.encode())
    assert joined(await joining) == USUAL
    assert cluster_ranges.read(tmp_path).nodes_with_pods(Family.IPV4) == ("n2",)


async def test_many_nodes_with_leftover_pods_do_not_hide_a_pod_of_this_install(server, tmp_path):
    (_, leftover), (_, machine), _ = served_pod("10.32.0.9", EARLIER).items()
    for name in (f"a{number}" for number in range(30)):
        item = leftover | {"spec": {"nodeName": name}}
        await fill(server, {f"/api/v1/namespaces/default/pods/{name}": item})
        await fill(server, {f"{NODES}/{name}": machine | {"metadata": {"name": name}}})
    await fill(server, served_pod("10.32.0.7"))

    await agent(server, tmp_path, OLD).start((), ())

    assert cluster_ranges.read(tmp_path).nodes_with_pods(Family.IPV4) == ("n2",)


async def test_new_node_does_not_guess_the_size_of_the_range(server, tmp_path):
    objects = served_pod("10.32.0.7")
    await fill(server, objects)
    joining, _ = await waiting(server, tmp_path)

    await server.delete(f"{NODES}/n2")

    assert joined(await joining) == OLD


async def test_node_with_pods_chooses_again_if_all_state_is_lost(server, tmp_path, monkeypatch):
    monkeypatch.setattr(former_state, "has_pods", lambda: True)
    monkeypatch.setattr(keeper, "PATIENT_LOOKS", 1)
    await fill(server, served_pod("10.32.0.7"))

    assert joined(await agent(server, tmp_path).start((), ())) == OLD


@pytest.mark.parametrize("has_pods", [True, False])
async def test_node_without_state_expects_a_ring_until_it_reaches_the_nodes_with_pods(
    server, tmp_path, monkeypatch, has_pods
):
    monkeypatch.setattr(former_state, "has_pods", lambda: has_pods)
    monkeypatch.setattr(keeper, "WAITING_S", 0.01)
    await fill(server, served_pod("10.32.0.7"))
    lost, reached = agent(server, tmp_path, OLD), {"n1"}

    async def expected_from():
        surveys = server.requests.count(f"GET {AGENTS}")
        await eventually(
            lambda: (
                server.requests.count(f"GET {AGENTS}") > surveys + 2
                or not cluster_ranges.read(tmp_path).served_pods
            )
        )
        return cluster_ranges.read(tmp_path).nodes_with_pods(Family.IPV4)

    await lost.start((), ())
    assert cluster_ranges.read(tmp_path).nodes_with_pods(Family.IPV4) == ("n2",)
    following = asyncio.create_task(lost.follow_settings(int, bool, lambda: reached))
    assert await expected_from() == ("n2",)

    reached.add("n2")

    # If all nodes have lost their state, those with pods create the ring.
    assert await expected_from() == (() if has_pods else ("n2",))
    await cancel_until_done(following)


@pytest.mark.parametrize(
    ("objects", "former"),
    [
        (served_pod("10.244.0.7", EARLIER), ""),
        (served_pod("10.244.0.7", EARLIER, "WeaveIsRemoved", EARLIER), ""),
        (served_pod("10.244.0.7", EARLIER, WORKS, EARLIER, "Weave pod has set this"), ""),
        (served_pod("10.244.0.7", reason="FlannelIsUp"), ""),
        (served_pod("10.244.0.7"), USUAL),
    ],
    ids=["reinstall", "uninstall", "Weave Net", "other network", "migration"],
)
async def test_pods_of_a_former_network_delay_no_install(server, tmp_path, objects, former):
    await fill(server, objects)

    chosen = await agent(server, tmp_path, migration_from=prefixes(former)).start((), ())

    assert joined(chosen) == OLD
    assert cluster_ranges.read(tmp_path).served_pods == ()


@pytest.mark.parametrize("has_ring", [False, True])
async def test_ipam_of_a_new_node_learns_of_running_pods(server, tmp_path, monkeypatch, has_ring):
    monkeypatch.setattr(keeper, "SURVEY_S", 0.01)
    monkeypatch.setattr(keeper, "WAITING_S", 0.01)
    await fill(server, served_pod("10.32.0.7"))
    new = agent(server, tmp_path, OLD)

    await new.start((), ())

    assert cluster_ranges.read(tmp_path).served_pods == (("n2", *prefixes("10.32.0.7")),)
    if not has_ring:
        await server.delete(f"{NODES}/n2")
    following = asyncio.create_task(new.follow_settings(int, lambda: has_ring, set))
    await eventually(lambda: not cluster_ranges.read(tmp_path).served_pods)
    await cancel_until_done(following)


async def test_waiting_node_of_a_large_cluster_soon_sees_that_the_pods_are_gone(
    server, tmp_path, monkeypatch
):
    monkeypatch.setattr(keeper, "WAITING_S", 0.01)
    await fill(server, served_pod("10.32.0.7"))
    new = agent(server, tmp_path, OLD)
    await new.start((), ())
    following = asyncio.create_task(new.follow_settings(lambda: 5000, lambda: False, set))

    await server.delete(f"{NODES}/n2")

    await eventually(lambda: not cluster_ranges.read(tmp_path).served_pods)
    await cancel_until_done(following)


async def test_damaged_record_is_named(server, tmp_path):
    await coordination(server).compare_and_swap("ranges", 0, b"nonsense")

    with pytest.raises(StartError, match="'ranges' of Coordination is damaged"):
        await agent(server, tmp_path).start((), ())


@pytest.mark.parametrize(
    ("objects", "kind", "words"),
    [
        (proxy(f"clusterCIDR: {USUAL}"), "cluster-range", f"clusterCIDR to {OLD},fd00::/48"),
        (proxy(f"clusterCIDR: {OLD},fd00::/56"), "cluster-range", "fd00::/56"),
        (proxy("iptables: {masqueradeAll: true}"), "cluster-range", "masqueradeAll"),
        (proxy("detectLocalMode: NodeCIDR"), "cluster-range", "NodeCIDR"),
        (proxy(by_prefix("cali")), "cluster-range", "prefix 'cali'"),
        (proxy(by_prefix("vethwepl1")), "cluster-range", "interfaceNamePrefix to vethwepl"),
        (proxy("detectLocalMode: InterfaceNamePrefix"), "cluster-range", "prefix ''"),
        (program("kube-proxy", *prefix_flags("--", "lxc")), "cluster-range", "prefix 'lxc'"),
        (k3s_proxy(*prefix_flags("", "cali")), "cluster-range", "prefix 'cali'"),
        (k3s_proxy("detect-local-mode=BridgeInterface"), "cluster-range", "BridgeInterface"),
        (
            proxy("{detectLocalMode: BridgeInterface, detectLocal: {bridgeInterface: weave}}"),
            "cluster-range",
            "BridgeInterface",
        ),
        (program("kube-proxy", "--masquerade-all"), "cluster-range", "masqueradeAll"),
        (sliced("10.244.1.0/24"), "cluster-range", USUAL),
        (service_cidr("10.43.0.0/16") | pod("10.43.0.9"), "service-overlap", "default/web"),
        (service("fd00::1:a"), "service-overlap", "fd00::1:0/112"),
        (service_cidr("10.0.0.0/8"), "service-overlap", "may get the address of a pod"),
        (pod("10.88.0.2"), "pod-outside-range", "default/web (10.88.0.2"),
        (pod("fd88::2"), "pod-outside-range", "default/web (fd88::2"),
    ],
)
async def test_mismatch_is_reported(server, tmp_path, objects, kind, words):
    await fill(server, objects)

    await agent(server, tmp_path, f"{OLD},fd00::/48").start((), ())

    ((found, text),) = cluster_ranges.read(tmp_path).warnings
    assert found == kind
    assert words in text


@pytest.mark.parametrize(
    "objects",
    [
        proxy(f"clusterCIDR: {OLD}") | sliced("10.244.0.0/24"),
        proxy('clusterCIDR: ""'),
        proxy("mode: nftables\niptables: {masqueradeAll: true}"),
        program("kube-proxy", "--masquerade-all=false"),
        sliced("10.32.1.0/24") | service_cidr("10.96.0.0/12"),
        pod("192.168.1.1", hostNetwork=True),
    ],
)
async def test_fitting_cluster_gets_no_warning(server, tmp_path, objects):
    await fill(server, objects)

    await agent(server, tmp_path, OLD).start((), ())

    told = cluster_ranges.read(tmp_path)
    assert told == cluster_ranges.ClusterRanges(prefixes(OLD), api_ports=told.api_ports)


async def test_unreachable_api_server_inside_the_range_counts_as_a_service(server, tmp_path):
    server.is_away = True

    await agent(server, tmp_path, OLD, "10.43.0.1").start((), ())

    assert joined(cluster_ranges.read(tmp_path).services) == "10.43.0.1/32"


@pytest.mark.parametrize("settings", [{}, proxy("clusterCIDR: 10.32.0.0/11")])
async def test_old_range_causes_no_warning_during_and_after_a_migration(server, tmp_path, settings):
    old_pod = pod("10.32.0.5")
    await fill(server, settings | sliced("10.32.0.0/24") | kubeadm(f"podSubnet: {OLD}") | old_pod)
    during = agent(server, tmp_path, "10.48.0.0/12", migration_from=prefixes(OLD))
    await during.start((), ())
    assert cluster_ranges.read(tmp_path).warnings == ()

    keeping = asyncio.create_task(during.keep_record())
    await eventually(lambda: keeper.FORMER_KEY in server.objects.get(RECORD, {}).get("data", ()))
    await cancel_until_done(keeping)
    await server.delete(*old_pod)
    await agent(server, tmp_path, "10.48.0.0/12").start((), ())
    assert cluster_ranges.read(tmp_path).warnings == ()


async def test_kube_proxy_must_cover_both_ranges_of_a_migration(server, tmp_path):
    await fill(server, proxy(f"clusterCIDR: {OLD}"))

    await agent(server, tmp_path, "10.48.0.0/12", migration_from=prefixes(OLD)).start((), ())

    assert "to 10.32.0.0/11" in dict(cluster_ranges.read(tmp_path).warnings)["cluster-range"]


@pytest.mark.parametrize(
    ("given", "has_majority", "recorded", "expected"),
    [
        ("", False, USUAL, USUAL),
        ("", True, USUAL, OLD),
        ("", True, "nonsense", OLD),
        # The node was off while the range was widened.
        ("", True, "10.32.0.0/11", "10.32.0.0/11"),
        ("10.32.0.0/11", False, OLD, "10.32.0.0/11"),
    ],
)
async def test_stored_range_replaces_only_a_record_that_contradicts_most_nodes(
    server, tmp_path, given, has_majority, recorded, expected
):
    running, book = agent(server, tmp_path, given), coordination(server)
    await book.compare_and_swap("ranges", 0, recorded.encode())
    await running.start(prefixes(OLD), ())
    following = asyncio.create_task(running._coordination.follow())
    await eventually(lambda: running._coordination.entries.items)

    keeping = asyncio.create_task(running.keep_record(lambda: has_majority))
    await asyncio.sleep(20 * keeper.REPAIR_S)
    await eventually(lambda: _record(server) == expected)

    await cancel_until_done(keeping, following)
    warnings = [text for _, text in cluster_ranges.read(tmp_path).warnings]
    assert ["contradicts" in text for text in warnings] == [True] * (expected == USUAL)


def _record(server):
    return base64.b64decode(server.objects[RECORD]["data"]["ranges"].partition(":")[2]).decode()


@pytest.mark.parametrize("prefix", ["veth", "vethwepl"])
async def test_prefix_of_our_pod_links_needs_no_cluster_cidr(server, tmp_path, prefix):
    await fill(server, proxy(f"{by_prefix(prefix)}\nclusterCIDR: {USUAL}"))

    await agent(server, tmp_path, OLD).start((), ())

    assert not cluster_ranges.read(tmp_path).warnings


@pytest.mark.parametrize("calls_service", [True, False])
async def test_router_learns_each_port_that_leads_to_the_api_server(
    server, tmp_path, calls_service
):
    host, port = server.client().endpoint
    (tmp_path / "gossip").mkdir(exist_ok=True)

    await agent(server, tmp_path, api_address=host if calls_service else "").start((), ())

    assert set(cluster_ranges.read(tmp_path).api_ports) == {6443, 6443 if calls_service else port}
