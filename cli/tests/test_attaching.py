"""`weave attach` and `detach`: how they find a namespace, and what they request."""

from __future__ import annotations

from pathlib import Path

import grpc
import pytest

from cli.tests.command import Weave
from weave.router.v1 import router_pb2
from weave_cli.actions import sandboxes
from weave_cli.actions.sandboxes import Sandbox
from weave_cli.console.failure import Failure
from weave_client.testing.answers import key
from weave_client.testing.node import FakeNode
from weave_model.prefix import Prefix
from weave_model.subnets import network_of, subnets_of

CONTAINER = "3f2a" * 16


@pytest.fixture(autouse=True)
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Two named namespaces. Process 4711, the first of a container, is in one of them.
    Process 4712 is in neither."""
    for name in ("NAMED", "DOCKER", "CONTAINERS", "PROC"):
        monkeypatch.setattr(sandboxes, name, tmp_path / name)
    for path in ("NAMED/blue", "NAMED/with space", "PROC/4712/ns/net", "other/ns"):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).touch()
    (tmp_path / "PROC/4711/ns").mkdir(parents=True)
    (tmp_path / "PROC/4711/ns/net").hardlink_to(tmp_path / "NAMED/blue")
    folder = tmp_path / "CONTAINERS" / "k8s.io" / CONTAINER
    folder.mkdir(parents=True)
    (folder / "init.pid").write_text("4711")
    return tmp_path


@pytest.fixture
def named(host: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """The calls of `ip netns`. They change the files of `host`."""
    asked = []

    def ip_netns(verb: str, name: str, *process: str) -> None:
        asked.append((verb, name, *process))
        if verb == "attach":
            (host / "NAMED" / name).hardlink_to(host / "PROC" / process[0] / "ns/net")
        else:
            (host / "NAMED" / name).unlink()

    monkeypatch.setattr(sandboxes, "_ip_netns", ip_netns)
    return asked


def test_find_returns_the_same_namespace_for_name_and_path(host: Path) -> None:
    expected = Sandbox("netns-blue", str(host / "NAMED/blue"))
    (host / "alias").symlink_to(host / "NAMED")

    assert sandboxes.find("blue") == expected
    assert sandboxes.find(str(host / "NAMED/blue")) == expected
    assert sandboxes.find(str(host / "alias/blue")) == expected


def test_find_derives_a_valid_container_id_from_a_name(host: Path) -> None:
    assert sandboxes.find("with space").container_id == "netns-with-space"


def test_find_running_returns_the_named_namespace_of_a_process(host: Path) -> None:
    found = sandboxes.find_running("4711")

    assert (found.container_id, found.netns) == ("netns-blue", str(host / "NAMED/blue"))


def test_find_accepts_the_namespace_file_of_a_process(
    host: Path, named: list[tuple[str, ...]]
) -> None:
    assert sandboxes.find(str(host / "PROC/4711/ns/net")) == sandboxes.find("4711")
    assert sandboxes.find_running(str(host / "PROC/4712/ns/net")).process == "4712"
    assert named == [("attach", "weave-pid-4712", "4712")]


@pytest.mark.parametrize("word", ["", ".", "/"])
def test_find_running_rejects_a_folder(word: str) -> None:
    with pytest.raises(Failure, match="is neither a network namespace"):
        sandboxes.find_running(word)


def test_find_running_names_the_namespace_of_a_process(
    host: Path, named: list[tuple[str, ...]]
) -> None:
    path = str(host / "NAMED/weave-pid-4712")

    assert sandboxes.find_running("4712").netns == path
    assert named == [("attach", "weave-pid-4712", "4712")]
    assert sandboxes.find("4712") == sandboxes.find_running("4712")
    assert sandboxes.find("4712").container_id == "netns-weave-pid-4712"


def test_find_knows_an_ended_process_by_the_name_of_its_namespace(
    host: Path, named: list[tuple[str, ...]]
) -> None:
    attached = sandboxes.find_running("4712")
    (host / "PROC/4712/ns/net").unlink()

    gone = sandboxes.find("4712")
    assert (gone.container_id, gone.netns) == (attached.container_id, attached.netns)
    sandboxes.let_go(gone)
    sandboxes.let_go(gone)
    assert named[1:] == [("delete", "weave-pid-4712")]


@pytest.mark.usefixtures("named")
def test_find_running_refuses_the_namespace_of_an_earlier_process(host: Path) -> None:
    sandboxes.find_running("4712")
    (host / "PROC/4712/ns/net").unlink()
    (host / "PROC/4712/ns/net").touch()

    with pytest.raises(
        Failure, match="belongs to an earlier process 4712; run `weave detach 4712` first"
    ):
        sandboxes.find_running("4712")


def test_find_running_names_the_namespace_of_a_container(
    host: Path, named: list[tuple[str, ...]]
) -> None:
    folder = host / "CONTAINERS" / "k8s.io" / CONTAINER
    (folder / "init.pid").write_text("4712")

    attached = sandboxes.find_running(CONTAINER[:12])
    assert named == [("attach", f"weave-container-{CONTAINER}", "4712")]
    (folder / "init.pid").unlink()
    (host / "PROC/4712/ns/net").unlink()

    gone = sandboxes.find(CONTAINER[:12])
    assert (gone.container_id, gone.netns) == (CONTAINER, attached.netns)


def test_find_running_reports_a_failed_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")

    with pytest.raises(Failure, match="`ip netns attach weave-pid-4712 4712` failed"):
        sandboxes.find_running("4712")


def test_let_go_keeps_names_of_other_programs(host: Path, named: list[tuple[str, ...]]) -> None:
    sandboxes.let_go(sandboxes.find("blue"))
    sandboxes.let_go(sandboxes.find("4711"))
    sandboxes.let_go(sandboxes.find(CONTAINER))

    assert named == []


def test_find_accepts_any_path(host: Path) -> None:
    found = sandboxes.find(str(host / "other/ns"))

    assert found.netns == str(host / "other/ns")
    assert found.container_id.startswith("netns-")
    assert "/" not in found.container_id


@pytest.mark.parametrize("word", [CONTAINER, CONTAINER[:12]])
def test_find_running_accepts_the_beginning_of_a_container_id(host: Path, word: str) -> None:
    found = sandboxes.find_running(word)

    assert (found.container_id, found.netns) == (CONTAINER, str(host / "NAMED/blue"))


def test_find_names_all_containers_with_the_same_beginning(host: Path) -> None:
    other = host / "CONTAINERS" / "moby" / ("3f2a" + "b" * 60)
    other.mkdir(parents=True)
    (other / "init.pid").write_text("1")

    with pytest.raises(
        Failure, match="matches more than one container: 3f2a3f2a3f2a, 3f2abbbbbbbb"
    ):
        sandboxes.find("3f2a")


@pytest.mark.parametrize("word", ["green", "99", "/run/nowhere/ns"])
def test_missing_sandbox_can_be_detached_but_not_attached(word: str) -> None:
    assert sandboxes.find(word).netns == ""
    with pytest.raises(Failure, match=f"^{word} is neither a network namespace"):
        sandboxes.find_running(word)


def test_attach_requests_addresses_and_prints_the_result(node: FakeNode, weave: Weave) -> None:
    done = weave("attach", "10.32.0.9/12", "fd00::9", "blue")

    assert (done.status, done.out) == (0, "10.32.0.9/32\n")
    _, rpc, request = node.requests[-1]
    assert rpc == "Attach"
    assert (request.key.network, request.key.container_id) == ("weave-attach", "netns-blue")
    assert request.key.interface == "ethwe"
    assert [each.partition("/")[2] for each in request.requested] == ["32", "128"]
    assert Path(request.netns_path).name == "blue"


def test_attach_names_an_invalid_address(node: FakeNode, weave: Weave) -> None:
    done = weave("attach", "10.32.0", "blue")

    assert (done.status, done.err) == (1, "ERROR: 10.32.0 is not an address\n")
    assert node.requests == []


def test_detach_prints_the_released_addresses(node: FakeNode, weave: Weave) -> None:
    done = weave("detach", "--interface", "eth7", "blue")

    assert (done.status, done.out) == (0, "10.32.0.9/32\n")
    assert node.requests[-1][2].key.interface == "eth7"


@pytest.mark.usefixtures("named")
def test_last_detach_removes_the_name_of_the_namespace(
    host: Path, node: FakeNode, weave: Weave
) -> None:
    path = host / "NAMED/weave-pid-4712"
    attachment = router_pb2.Attachment(key=key("netns-weave-pid-4712", "eth7"))
    attachment.key.network = "weave-attach"
    items = [router_pb2.ListAttachmentsResponse.Item(attachment=attachment)]
    weave("attach", "4712")
    node.answers["router", "ListAttachments"] = router_pb2.ListAttachmentsResponse(items=items)
    weave("detach", "4712")
    assert path.exists()

    node.answers["router", "ListAttachments"] = router_pb2.ListAttachmentsResponse()
    weave("detach", "--interface", "eth7", "4712")
    assert not path.exists()


@pytest.mark.usefixtures("named")
def test_failed_attach_removes_the_name_of_the_namespace(
    host: Path, node: FakeNode, weave: Weave
) -> None:
    node.fail("cni", "Attach", grpc.StatusCode.RESOURCE_EXHAUSTED, "no address is left")

    assert weave("attach", "4712").status == 1
    assert not (host / "NAMED/weave-pid-4712").exists()


@pytest.mark.parametrize(
    ("word", "reason"),
    [
        ("10.32.5.9/24", "overlaps the default subnet"),
        ("net:10.32.5.0/24", "--ipalloc-default-subnet"),
        ("net:10.9.0.0/24", "outside the range"),
        ("net:10.32.5.0", "give the length"),
    ],
)
def test_attach_refuses_a_subnet(word: str, reason: str, node: FakeNode, weave: Weave) -> None:
    done = weave("attach", word, "blue")

    assert done.status == 1
    assert reason in done.err
    assert "Attach" not in [rpc for _, rpc, _ in node.requests]


def test_find_running_accepts_the_name_of_a_container(
    host: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = host / "podman"
    engine.write_text(f'#!/bin/sh\n[ "$5" = web ] && echo {CONTAINER} 4711\n')
    engine.chmod(0o755)
    monkeypatch.setattr(sandboxes, "ENGINES", (str(host / "docker"), str(engine)))

    found = sandboxes.find_running("web")

    assert (found.container_id, found.netns) == (CONTAINER, str(host / "NAMED/blue"))
    assert sandboxes.find("nothing").container_id == "netns-nothing"


def requested_id(node, weave, *words):
    assert weave(*words).status == 0
    return node.requests[-1][2].key.container_id


def test_different_names_get_different_ids(host, node, weave):
    # A name that is gone must not be taken for the beginning of a container id.
    names = ["büro 1", "bäro 1", "b-ro-1", "前端", "后端"]
    for name in names:
        (host / "NAMED" / name).touch()
    (host / "other-ns").touch()
    words = [*names, str(host / "other/ns"), str(host / "other-ns")]

    given = [requested_id(node, weave, "attach", word) for word in words]
    for name in names:
        (host / "NAMED" / name).unlink()

    assert len(set(given)) == len(words)
    assert [requested_id(node, weave, "detach", word) for word in words] == given


def test_id_of_an_earlier_release_stays_with_its_namespace(host, node, weave):
    old = router_pb2.Attachment(
        key=key("netns-with-space", "ethwe"), netns_path=str(host / "NAMED/with space")
    )
    old.key.network = "weave-attach"
    items = [router_pb2.ListAttachmentsResponse.Item(attachment=old)]
    node.answers["router", "ListAttachments"] = router_pb2.ListAttachmentsResponse(items=items)
    (host / "NAMED/with-space").touch()

    for verb in ("attach", "detach"):
        assert requested_id(node, weave, verb, "with space") == "netns-with-space"
        assert requested_id(node, weave, verb, "with-space") != "netns-with-space"


def test_the_stored_name_of_isolated_subnets_stays_the_same():
    name = "weave-attach.net1.10.33.1.0-24_fd00xx-64"
    subnets = Prefix.parse("10.33.1.0/24"), Prefix.parse("fd00::/64")

    assert (network_of(subnets), subnets_of(name)) == (name, subnets)
