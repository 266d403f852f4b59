"""`kubectl weave` with recorded objects. tests/k8s/suite/laptop*.py use a real cluster."""

import json
import signal
import socket
import subprocess
import sys
import tarfile
import threading
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from cli.tests.carrying import carried
from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave.npc.v1 import npc_pb2
from weave_cli.cluster import __main__ as command
from weave_cli.cluster import probe, redaction, verdicts
from weave_cli.cluster.agents import selector
from weave_cli.cluster.status import Summary
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Kubectl
from weave_model.problem import Problem, Severity
from weave_runtime.problems import problem_file
from weave_runtime.problems.problem_list import write_problem

READY = [{"type": "Ready", "status": "True"}]
WORKS = pb.WhyResponse(verdict=pb.WhyResponse.VERDICT_WORKS)


class Asked(NamedTuple):
    agent: str
    container: str
    call: str
    request: bytes


def item(kind, name, namespace="shop", status=None, **spec):
    metadata = {"name": name, "namespace": namespace}
    return {"kind": kind, "metadata": metadata, "spec": spec, "status": status or {}}


def pod(name, node, namespace="shop", container="weave", phase="Running", **spec):
    state = {"name": container, "state": {"running": {}}, "ready": True, "restartCount": 0}
    status = {"phase": phase, "conditions": READY, "podIPs": [{"ip": "10.32.0.9"}]}
    status["containerStatuses"] = [state]
    spec["containers"] = [{"name": "gossip", "image": f"example.com/weave:{node}"}]
    return item("Pod", name, namespace, status, nodeName=node, **spec)


@pytest.fixture
def cluster(node, monkeypatch, capsys):
    """On n2 only cni-shim runs, n3 is down, and n4 has no agent. The mesh brings no summary.

    `reach` gets the name of an agent before each exec. It may raise, or change the fake node.
    """
    chosen = {"matchLabels": {"name": "next"}}
    template = {"spec": {"containers": [{"command": ["weave_gossip"]}]}}
    wanted = {"desiredNumberScheduled": 4}
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}]
    objects = [
        pod("a1", "n1", "net", imagePullSecrets=[{"name": "registry"}]),
        pod("a2", "n2", "net", "cni-shim"),
        pod("a3", "n3", "net"),
        item("DaemonSet", "next", "net", wanted, selector=chosen, template=template),
        *(item("Node", name) for name in ("n1", "n2", "n4")),
        item("Node", "n3", status={"conditions": [{"type": "Ready", "status": "Unknown"}]}),
        pod("web-0", "n1", phase="Failed"),
        pod("web-1", "n2"),
        item("Deployment", "web", selector=chosen),
        item("Service", "db", clusterIP="10.96.0.7", ports=ports),
        item("Service", "set", clusterIP="None", ports=ports, selector={"name": "next"}),
        item("Service", "far", externalName="example.com"),
    ]

    def listed(_, kind, namespace="", name="", labels="", fields=""):
        return [
            each
            for each in objects
            if f"{each['kind'].lower()}s" == kind and not labels.startswith("app")
            if namespace in ("", each["metadata"]["namespace"])
            if name in ("", each["metadata"]["name"])
        ]

    def ask(_, where, question, timeout_s):
        def note(name, asked):
            made.asked.append(Asked(where[0], where[2], name, asked.request))

        made.reach(where[0])
        with carried(node.run_dir, made.diagnosis, note) as services:
            return question(services)

    def run(*words):
        return command.main(words), "".join(capsys.readouterr())

    made = SimpleNamespace(objects=objects, asked=[], reach=lambda _: None, run=run)
    made.diagnosis = {"ListSummaries": lambda _: [], "Why": lambda _: [WORKS]}
    made.diagnosis["Verify"] = lambda _: [pb.VerifyResponse(interfaces=1)]
    monkeypatch.setattr(command.signal, "signal", lambda *_: None)
    monkeypatch.setattr(Kubectl, "objects", listed)
    monkeypatch.setattr(Kubectl, "ask", ask)
    return made


def failing(agent, cause):
    """A value for `reach`."""

    def reach(name):
        if agent in (name, "all"):
            raise Unusable(cause)

    return reach


def test_status_names_each_node_without_an_answer(cluster):
    cluster.reach = failing("a1", "kubectl exec: i/o timeout")

    status, text = cluster.run("status")

    assert status == 1
    assert ("a2", "--container=cni-shim", "GetSummary", b"") in cluster.asked
    assert "n1: kubectl exec: i/o timeout" in text
    assert "n2: router: route 10.40.0.0/16 on br-x overlaps" in text
    assert "n3: the node is down" in text
    assert "n4: the node has no agent" in text


def test_status_needs_an_exec_only_for_nodes_that_the_mesh_does_not_bring(cluster):
    cluster.objects += [each for n in range(40) for each in agent_with_node(n)]
    fine = pb.Summary(ready=True, version="1", attachments=1)
    told = [pb.ListSummariesResponse(node=f"m{n}", summary=fine) for n in range(1, 40)]
    cluster.diagnosis["ListSummaries"] = lambda _: told

    _, text = cluster.run("status")

    assert sorted(each[::2] for each in cluster.asked) == [
        *(("a1", "GetSummary"), ("a2", "GetSummary")),
        *(("b0", "GetSummary"), ("b0", "ListSummaries")),
    ]
    assert [line.split()[1:3] for line in text.splitlines()[2:41]] == [["ready", "1"]] * 39


def agent_with_node(number):
    return pod(f"b{number}", f"m{number}", "net"), item("Node", f"m{number}")


def test_status_leaves_out_the_agent_of_a_deleted_node(cluster):
    cluster.objects.append(pod("gone", "deleted", "net"))

    assert "deleted" not in cluster.run("status")[1]


def test_agent_that_is_not_ready_for_a_listed_cause_has_one_problem(cluster):
    cluster.objects[0]["status"]["conditions"] = []
    summary = pb.Summary()
    summary.problems.append(
        write_problem(Problem("gossip", "other", Severity.ERROR, "Calico runs here", "Remove it"))
    )
    cluster.diagnosis["GetSummary"] = lambda _: [pb.GetSummaryResponse(summary=summary)]

    _, text = cluster.run("status", "--node=n1")

    assert text.splitlines()[3:] == ["n1: gossip: Calico runs here. Remove it"]


@pytest.mark.parametrize("part", ["ipam", "paths", "encryption", "connections"])
def test_part_of_status_is_what_the_node_prints(cluster, node, weave, part):
    left = Problem("ipam", "store", Severity.ERROR, "the disk is full", "Free some space")
    node.down("ipam")
    problem_file.write(node.run_dir / "ipam", [left])
    own = weave("status", part)

    assert cluster.run("status", part, "--node=n1") == (own.status, f"== n1\n{own.out}\n")


def test_flows_of_the_others_remain_if_a_node_does_not_answer(cluster):
    cluster.reach = failing("a1", "no command")

    status, text = cluster.run("flows")

    assert status == 2
    assert text.splitlines()[1].split()[:3] == ["n2", "-", "open"]
    assert "no answer from n1: no command" in text


def test_large_cluster_is_asked_by_few_threads(cluster):
    cluster.objects += [each for n in range(58) for each in agent_with_node(n)]
    threads, together = set(), threading.Barrier(3)

    def reach(_):
        threads.add(threading.get_ident())
        together.wait(30)

    cluster.reach = reach

    cluster.run("--parallel=3", "policy", "staged")

    assert (len(cluster.asked), len(threads)) == (60, 3)
    assert "--parallel=61" in cluster.run("flows", "-f")[1]


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("shop/web shop/db", "a2 shop/web-1 10.96.0.7 53/UDP"),
        ("-n shop deploy/web svc/db dns", "a2 shop/web-1 10.96.0.7 53/UDP"),
        ("outside shop/svc/set 80", "a2 outside shop/web-1 80"),
        ("n3 shop/web-1 80", "a2 n3 shop/web-1 80"),
        ("--node n1 shop/web fd00::1 80", "a1 shop/web-1 fd00::1 80"),
    ],
)
def test_why_resolves_names_and_chooses_the_node(cluster, words, asked):
    cluster.run("why", *words.split())

    ((agent, *_, request),) = cluster.asked
    request = pb.WhyRequest.FromString(request)
    assert [agent, request.source, request.destination, request.port] == asked.split()


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("shop/svc/db n1", "only the destination"),
        ("n1 shop/far", "only a name for example.com"),
        ("n1 shop/none", "found no none among"),
        ("n1 shop/web-0", "no pod runs"),
        ("n1 shop/", "use [NAMESPACE/]"),
        ("n1 shop/db http", "is not a port"),
        ("n1 n2 --node n9", "there is no node n9"),
    ],
)
def test_why_refuses_wrong_names(cluster, words, error):
    status, text = cluster.run("why", *words.split())

    assert (status, cluster.asked) == (2, [])
    assert error in text


def test_selector_has_expressions():
    terms = [
        {"key": "a", "operator": "In", "values": ["b", "c"]},
        {"key": "d", "operator": "Exists"},
    ]

    assert (
        selector(item("Deployment", "web", selector={"matchExpressions": terms})) == "a in (b,c),d"
    )


def test_check_takes_the_image_of_each_node_and_cleans_up_after_a_refusal(cluster, monkeypatch):
    calls = {}

    def run(_, verb, *words, stdin="", **options):
        calls[verb] = stdin or words
        if verb == "create":
            raise Unusable("exceeded quota")

    monkeypatch.setattr(Kubectl, "run", run)

    status, _ = cluster.run("check")

    *_, service, first, second, _ = json.loads(calls["create"])["items"]
    assert status == 2
    assert first["spec"]["imagePullSecrets"] == [{"name": "registry"}]
    assert second["spec"]["containers"][0]["image"] == "example.com/weave:n2"
    assert f"--selector=weave-net.io/check={service['metadata']['name']}" in calls["delete"]


@pytest.mark.parametrize(
    ("mode", "paths", "result"),
    [
        ("off", {}, "skip"),
        ("on", {}, "FAIL"),
        ("off", {"encrypted_paths": 1}, "FAIL"),
        ("on", {"trusted_paths": 2}, "skip"),
        ("on", {"encrypted_paths": 1, "trusted_paths": 1}, "ok"),
    ],
)
def test_encryption_passes_only_for_all_paths(mode, paths, result):
    nodes = {"n1": Summary([], paths={"vxlan": 2}, **paths)}

    assert verdicts.encryption(nodes, mode).result.value == result
    assert verdicts.encryption(nodes | {"n2": Summary([])}, mode).result.value != "ok"


def test_duplicates_count_only_live_pods_of_the_pod_network():
    pods = [pod("a", "n1"), pod("b", "n2"), pod("c", "n1", phase="Succeeded")]

    verdict = verdicts.duplicates({}, [*pods, pod("d", "n1", hostNetwork=True)])

    assert (verdict.result.value, verdict.details) == ("FAIL", ["shop/a, shop/b have 10.32.0.9"])


def test_report_hides_planted_secrets_and_names_what_is_missing(cluster, monkeypatch, tmp_path):
    agent, path = cluster.objects[0], tmp_path / "report.tgz"
    agent["metadata"]["annotations"] = {"note": "planted-1"}
    env = [{"name": "INNOCENT", "value": "planted-2"}, {"name": "WEAVE_MTU", "value": "1234"}]
    agent["spec"]["containers"][0] |= {"env": env, "args": ["planted-3"]}
    log = (
        "planted-2 redis://:planted-4@db http://127.0.0.1:6792/planted-5-0123456789/ ?token=planted"
    )
    monkeypatch.setattr(Kubectl, "run", lambda *_, **__: log)

    statuses = [cluster.run("report", "-o", str(path))[0] for _ in range(2)]

    with tarfile.open(path) as archive:
        whole = b"".join(archive.extractfile(each).read() for each in archive).decode()
    assert statuses == [0, 2]
    assert "planted" not in whole
    assert '"WEAVE_MTU": "1234"' in whole
    assert "redis://REDACTED@db" in whole
    assert "n3/weave.log: the node is down" in whole
    assert all(each in whole for each in ('"ProblemList"', "no difference: 1 interface of pods"))


def test_kubectl_that_hangs_is_ended(tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text("#!/bin/sh\nexec /bin/sleep 600\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    with pytest.raises(Unusable, match="no answer in"):
        Kubectl().python(["pod"], "", timeout_s=0.1)


def test_plugin_imports_nothing_that_needs_linux():
    program = "import sys, weave_cli.cluster.__main__; print(*sys.modules)"

    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()

    assert not {"pyroute2", "weave_netlink", "weave_cli.actions.sandboxes", "ctypes"} & set(modules)


def test_report_hides_the_key_of_the_page_if_a_variable_holds_its_host():
    log = "http://127.0.0.1:6792/planted-0123456789/ https://a:b@example.com/planted end"

    text = redaction.scrubbed(log, ["https://a:b@example.com/planted", "127.0.0.1"])

    assert text == "http://REDACTED:6792/REDACTED/ REDACTED end"


def test_report_survives_an_event_about_an_object_without_a_name(cluster, monkeypatch, tmp_path):
    cluster.objects.append(item("Event", "e", "net") | {"involvedObject": {"namespace": "net"}})
    monkeypatch.setattr(Kubectl, "run", lambda *_, **__: "")

    assert cluster.run("report", "-o", str(tmp_path / "report.tgz"))[0] == 0


def test_open_port_of_a_silent_server_is_not_blocked():
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert "passes" in probe._blocked(*server.getsockname(), "pod")


def test_no_second_signal_interrupts_the_cleanup(cluster, monkeypatch):
    handlers, during = {}, {}

    def run(_, verb, *words, **options):
        if verb == "create":
            raise KeyboardInterrupt
        during.update(handlers)

    monkeypatch.setattr(signal, "signal", handlers.__setitem__)
    monkeypatch.setattr(Kubectl, "run", run)

    assert cluster.run("check")[0] == 130
    assert during == dict.fromkeys((signal.SIGINT, signal.SIGTERM, signal.SIGHUP), signal.SIG_IGN)


def test_dry_run_sends_any_character_so_that_an_agent_reads_it(cluster, monkeypatch, tmp_path):
    metadata = {
        "name": "db",
        "annotations": {"note": "\U0001f512 \xe4\x7f\x85\u2028 \\ud83d\\udd12"},
    }
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata}
    given = tmp_path / "given"
    given.write_text(json.dumps(policy))

    cluster.run("policy", "dry-run", "-n", "shop", "--node=n1", str(given))

    [sent] = npc_pb2.DryRunRequest.FromString(cluster.asked[0].request).documents
    assert (json.loads(sent.object), sent.place.startswith(str(given))) == (policy, True)


@pytest.mark.parametrize(
    "name",
    [
        *("WEAVE_PASSWORD", "WEAVE_PASSWORD_PREVIOUS", "WEAVE_STORE_URL", "WEAVE_COORDINATION"),
        *("OTEL_EXPORTER_OTLP_ENDPOINT", "WEAVE_KUBE_API_SERVER", "WEAVE_REMOTE_ADMINISTRATORS"),
        *("WEAVE_MT", "WEAVE_MTU_2"),
    ],
)
def test_report_hides_variables_that_are_not_declared_harmless(name):
    pod = {"kind": "Pod", "metadata": {}}
    pod["spec"] = {"containers": [{"env": [{"name": name, "value": "planted"}]}]}

    assert redaction.reduced(pod)["spec"]["containers"] == [{"env": {name: "REDACTED"}}]
    assert redaction.hidden_values([pod]) == ["planted"]


def test_record_of_the_others_remains_and_names_the_missing_nodes(cluster):
    cluster.reach = failing("a2", "npc does not answer")

    status, text = cluster.run("flows", "-n", "shop", "--since", "1h")

    assert status == 2
    assert text.splitlines()[1].split()[:3] == ["shop/web", "shop/db:5432", "41"]
    assert "recorded from 1970-01-01 01:00:00 UTC to 1970-01-01 02:00:00 UTC" in text
    assert "no answer from n2: npc does not answer" in text
    assert "no answer from n3: the node is down" in text
