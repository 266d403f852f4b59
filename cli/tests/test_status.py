"""The output of `weave status`, `report` and `ps`, byte for byte as in cli/tests/golden.

After an intended change run `WEAVE_WRITE_GOLDEN=1 make test ARGS=cli`, and read the difference.
"""

from __future__ import annotations

import json
import os
from pathlib import Path

import grpc
import pytest
import yaml

from cli.tests.command import Weave
from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.__main__ import main
from weave_cli.diagnosis.status import lists, status
from weave_cli.sources.answers import Answers
from weave_client.testing.answers import CONTAINER
from weave_client.testing.node import FakeNode

GOLDEN = Path(__file__).parent / "golden"


def assert_golden(name: str, text: str, node: FakeNode) -> None:
    text = text.replace(str(node.run_dir), "/run/weave")
    path = GOLDEN / f"{name}.txt"
    if os.environ.get("WEAVE_WRITE_GOLDEN"):
        path.write_text(text)
    assert text == path.read_text()


@pytest.mark.parametrize(
    ("name", "argv"),
    [
        ("status", ("status",)),
        ("connections", ("status", "connections")),
        ("peers", ("status", "peers")),
        ("targets", ("status", "targets")),
        ("ipam", ("status", "ipam")),
        ("paths", ("status", "paths")),
        ("report", ("report",)),
        ("report-wide", ("report", "-o", "wide")),
        ("ps", ("ps",)),
    ],
)
def test_output_of_a_ready_node(
    name: str, argv: tuple[str, ...], node: FakeNode, weave: Weave
) -> None:
    done = weave(*argv)

    assert done.status == 0
    assert done.err == ""
    assert_golden(name, done.out, node)


@pytest.mark.parametrize(
    ("down", "name", "argv"),
    [
        ("gossip", "status", ("status",)),
        ("ipam", "status", ("status",)),
        ("router", "status", ("status",)),
        ("cni", "status", ("status",)),
        ("router", "connections", ("status", "connections")),
        ("gossip", "paths", ("status", "paths")),
        ("ipam", "report", ("report",)),
        ("router", "report-wide", ("report", "--output=wide")),
    ],
)
def test_status_names_a_stopped_service_and_shows_the_others(
    down: str, name: str, argv: tuple[str, ...], node: FakeNode, weave: Weave
) -> None:
    node.down(down)
    # This node has no npc.
    (node.run_dir / "npc/api.sock").unlink()

    done = weave(*argv)

    assert done.status == 1
    assert_golden(f"{name}-without-{down}", done.out, node)


def test_report_in_yaml_says_the_same_as_json(weave: Weave) -> None:
    assert yaml.safe_load(weave("report", "-o", "yaml").out) == json.loads(weave("report").out)


def test_status_shows_the_error_of_a_service(node: FakeNode, weave: Weave) -> None:
    node.fail("ipam", "GetStatus", grpc.StatusCode.INTERNAL, "the store is\nunreadable")

    done = weave("status", "ipam")

    assert done.status == 1
    assert done.out == "ipam: the store is unreadable\n"


def test_status_of_ipam_says_why_it_gives_no_addresses(node: FakeNode, weave: Weave) -> None:
    node.answers["ipam", "GetStatus"].reason = "another machine uses the identity of this node"

    assert "\nproblem: another machine uses the identity" in weave("status", "ipam").out


def test_status_removes_control_characters_of_other_peers(node: FakeNode, weave: Weave) -> None:
    answer = node.answers["gossip", "GetStatus"]
    answer.problem_list.add(service="gossip", cause="document ring/\x1b[2J\n of w")

    assert "Problem: gossip: document ring/?[2J? of w" in weave("status").out


def test_ps_shows_only_the_requested_container(weave: Weave) -> None:
    done = weave("ps", CONTAINER[:5])

    assert done.out == "c0ffeec0ffee 0e:00:0a:20:00:02 10.32.0.2/32\n"


def test_ps_shows_addresses_while_the_router_is_down(node: FakeNode, weave: Weave) -> None:
    node.down("router")

    done = weave("ps", CONTAINER)

    assert done.status == 0
    assert done.out == "c0ffeec0ffee - 10.32.0.2/32\n"


def test_run_dir_can_be_set_by_the_environment(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("WEAVE_RUN_DIR", str(node.run_dir))

    assert main(["status", "targets"]) == 0
    assert capsys.readouterr().out == "10.99.0.2\n10.99.0.3\n"


def test_status_is_not_ready_while_ipam_gives_no_addresses(node: FakeNode, weave: Weave) -> None:
    answer = node.answers["ipam", "GetStatus"]
    answer.reason = "this peer is leaving"
    answer.families[0].ready = False

    assert "Status: this peer is leaving" in weave("status").out


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (router_pb2.PATH_KIND_VXLAN, "wireguard"),
        (router_pb2.PATH_KIND_SLEEVE, "sleeve"),
        (router_pb2.PATH_KIND_TCP, "tcp"),
    ],
)
def test_status_names_what_encrypts_a_path(kind: router_pb2.PathKind.ValueType, name: str) -> None:
    link = gossip_pb2.Connection(
        peer="x", nickname="n2", state=gossip_pb2.CONNECTION_STATE_ESTABLISHED
    )
    path = router_pb2.GetStatusResponse.Path(
        peer="x",
        kind=kind,
        mtu=1390,
        state=router_pb2.PATH_STATE_ESTABLISHED,
        encrypted=True,
    )
    answers = Answers(
        gossip=gossip_pb2.GetStatusResponse(connections=[link]),
        router=router_pb2.GetStatusResponse(ready=True, paths=[path]),
        problems={"ipam": "down", "cni": "down"},
    )

    assert f"established encrypted   {name:6} x(n2) mtu=1390" in lists.connections(answers)
    assert "pod packets encrypted" in status.summary(answers)
    assert f"Paths: 1 (1 {name})" in status.summary(answers)


@pytest.mark.parametrize(
    ("state", "error", "line"),
    [
        (router_pb2.PATH_STATE_ESTABLISHED, "", "established unencrypted vxlan  x(n2) mtu=1450"),
        (
            router_pb2.PATH_STATE_PENDING,
            "no answer yet",
            "pending     unencrypted vxlan  x(n2) mtu=1450",
        ),
        (
            router_pb2.PATH_STATE_FAILED,
            "no answer",
            "failed      unencrypted vxlan  x(n2) (no answer)",
        ),
    ],
)
def test_connection_is_established_only_while_packets_pass(
    state: router_pb2.PathState.ValueType, error: str, line: str
) -> None:
    link = gossip_pb2.Connection(
        address="10.99.0.2:6783",
        peer="x",
        nickname="n2",
        state=gossip_pb2.CONNECTION_STATE_ESTABLISHED,
        last_error="nothing received for 8 s",
    )
    path = router_pb2.GetStatusResponse.Path(
        peer="x",
        kind=router_pb2.PATH_KIND_VXLAN,
        mtu=1450,
        rtt_s=0.0004 if not error else 0.0,
        last_error=error,
        state=state,
    )
    answers = Answers(
        gossip=gossip_pb2.GetStatusResponse(connections=[link]),
        router=router_pb2.GetStatusResponse(ready=True, paths=[path]),
        problems={"ipam": "down", "cni": "down"},
    )

    assert line in lists.connections(answers)
    assert "nothing received" not in lists.connections(answers)
    if error:
        assert f"Paths: 1 (1 {line.split(maxsplit=1)[0]})" in status.summary(answers)


@pytest.mark.parametrize("port", [6783, 6784])
def test_status_and_paths_name_the_spare_port(port: int) -> None:
    path = router_pb2.GetStatusResponse.Path(
        peer="x", kind=router_pb2.PATH_KIND_VXLAN, state=router_pb2.PATH_STATE_ESTABLISHED
    )
    path.udp_port = port
    answers = Answers(
        gossip=gossip_pb2.GetStatusResponse(),
        router=router_pb2.GetStatusResponse(ready=True, paths=[path]),
        problems={"ipam": "down", "cni": "down"},
    )

    assert ("port=6783" in lists.paths(answers)) is (port == 6783)
    assert ("UDP 6783 on 1 of 1 paths" in status.summary(answers)) is (port == 6783)


def test_paths_show_the_nickname_of_a_relay() -> None:
    path = router_pb2.GetStatusResponse.Path(
        peer="02:00:00:00:00:03", via="02:00:00:00:00:02", kind=router_pb2.PATH_KIND_RELAY
    )
    relay = gossip_pb2.GetStatusResponse.PeerLinks(name=path.via, nickname="n2")
    answers = Answers(
        gossip=gossip_pb2.GetStatusResponse(peers=[relay]),
        router=router_pb2.GetStatusResponse(paths=[path]),
    )

    assert lists.paths(answers).endswith(" via=02:00:00:00:00:02(n2)")


def test_status_shows_policies_when_the_node_enforces_them(node: FakeNode, weave: Weave) -> None:
    node.answers["cni", "GetStatus"].enforces_policy = True
    answer = npc_pb2.GetStatusResponse(ready=True, policies=12, staged_policies=1)
    for number in range(10):
        answer.problems.add(policy=f"NetworkPolicy shop/db-{number}", texts=["ingress rule 1: x"])
    node.answers["npc", "GetStatus"] = answer

    done = weave("status")

    assert done.status == 0
    block = done.out.partition("Service: npc\n")[2].splitlines()
    assert [line.strip() for line in block[:2]] == ["Status: ready", "Policies: 12 (1 only report)"]
    assert len(json.loads(weave("report").out)["NPC"]["Problems"]) == 10


def test_report_names_the_failing_work_that_gossip_has_gathered(
    node: FakeNode, weave: Weave
) -> None:
    node.answers["gossip", "GetStatus"].failing_work_of_others.append("host: cannot write: full")

    assert json.loads(weave("report").out)["Failures"] == ["host: cannot write: full"]


def test_status_names_a_stopped_npc_when_the_node_enforces_policies(
    node: FakeNode, weave: Weave
) -> None:
    node.answers["cni", "GetStatus"].enforces_policy = True
    node.down("npc")

    done = weave("status")

    assert done.status == 1
    assert "Status: npc does not answer" in done.out.partition("Service: npc")[2]


@pytest.mark.parametrize("has_npc", [True, False])
def test_status_names_a_stopped_npc_while_cni_shim_is_down_too(node, weave, has_npc):
    node.down("cni")
    node.down("npc")
    if not has_npc:
        (node.run_dir / "npc/api.sock").unlink()

    assert ("npc does not answer" in weave("status").out) == has_npc


@pytest.mark.parametrize("service", ["gossip", "ipam", "router", "cni", "npc"])
def test_report_names_work_that_keeps_failing(node: FakeNode, weave: Weave, service: str) -> None:
    node.answers["cni", "GetStatus"].enforces_policy = True
    node.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=True)
    node.answers[service, "GetStatus"].failing_work.append("cannot write: full")

    assert json.loads(weave("report").out)["Failures"] == [f"{service}: cannot write: full"]


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({"sent": 5}, "FastPath: in use"),
        ({"reason": "the kernel refuses it"}, "FastPath: not in use: the kernel refuses it"),
        (
            {"left_alone": [{"name": "eth0", "reason": "it has a filter"}]},
            "FastPath: no packet has taken it yet; it leaves out eth0",
        ),
    ],
)
def test_status_has_a_line_for_the_fast_path(node: FakeNode, weave: Weave, fields, line) -> None:
    found = router_pb2.GetStatusResponse.FastPath(**fields)
    node.answers["router", "GetStatus"].fast_path.CopyFrom(found)

    assert line in weave("status").out


def test_status_has_no_such_line_while_the_option_is_off(node: FakeNode, weave: Weave) -> None:
    node.answers["router", "GetStatus"].fast_path.is_off = True

    assert "FastPath" not in weave("status").out


def test_fast_path_is_not_called_used_if_no_packet_took_it(node: FakeNode, weave: Weave) -> None:
    node.answers["router", "GetStatus"].fast_path.left_alone.add(name="eth0", reason="a filter")

    first = weave("status", "fastpath").out.splitlines()[0]

    assert first.startswith("No packet has taken the fast path yet. It leaves out eth0.")
