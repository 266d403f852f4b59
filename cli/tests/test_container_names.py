"""An exact name comes before the beginning of an id. tests/plain_host has real engines."""

import pytest

from weave.ipam.v1 import ipam_pb2
from weave_cli.actions import host, sandboxes
from weave_cli.console.failure import Failure
from weave_cli.parsers.parser import make_parser

OTHER, NAMED = "dfa9" * 16, "1234" * 16


@pytest.fixture(autouse=True)
def engine(tmp_path, monkeypatch):
    """containerd runs OTHER. The result gives an engine its answer to all questions."""
    for name in ("NAMED", "DOCKER", "CONTAINERS", "PROC"):
        monkeypatch.setattr(sandboxes, name, tmp_path / name)
    for path in (f"CONTAINERS/moby/{OTHER}/init.pid", "PROC/77/ns/net"):
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text("77")
    monkeypatch.setenv("PATH", str(tmp_path))

    def answer(program, script):
        (tmp_path / program).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / program).chmod(0o755)

    return answer


def attached(node, **names):
    allocations = [
        {
            "key": {"network": "weave-attach", "container_id": id_, "interface": "ethwe"},
            "workload": {"name": name},
        }
        for name, id_ in names.items()
    ]
    node.answers["ipam", "List"] = ipam_pb2.ListResponse(allocations=allocations)


def test_name_in_docker_beats_the_beginning_of_an_id(engine):
    assert sandboxes.find("df").container_id == OTHER
    engine("docker", f"echo {NAMED} 0 /df")

    assert sandboxes.find("df").container_id == NAMED


def test_name_in_podman_beats_the_beginning_of_an_id_in_docker(engine):
    engine("docker", f"echo {OTHER} 77 /other")
    engine("podman", f"echo {NAMED} 0 df")

    assert sandboxes.find("df").container_id == NAMED
    assert sandboxes.find("dfa").container_id == OTHER


def test_name_of_digits_is_not_taken_for_a_process(engine):
    engine("docker", f'echo {NAMED} 0 "/$5"')

    assert sandboxes.find("78").container_id == NAMED
    with pytest.raises(Failure, match="77 is both a process and the name of a container"):
        sandboxes.find("77")


def test_nothing_is_guessed_while_an_engine_hangs(engine, monkeypatch):
    monkeypatch.setattr(sandboxes, "_COMMAND_TIMEOUT_S", 0.05)
    engine("docker", "exec /bin/sleep 5")

    with pytest.raises(Failure, match="docker does not answer"):
        sandboxes.find("df")
    assert sandboxes.find(OTHER[:12]).container_id == OTHER


def test_detach_of_a_removed_container_leaves_another_attached(node, weave):
    attached(node, other=OTHER, df=NAMED)

    weave("detach", "df")

    assert [r.key.container_id for _, rpc, r in node.requests if rpc == "Detach"] == [NAMED]


def test_ps_prefers_a_name_and_a_whole_id(node, weave):
    attached(node, other=OTHER, df=NAMED, a="netns-a", ab="netns-ab")

    assert weave("ps", "df").out == f"{NAMED[:12]} -\n"
    assert weave("ps", "dfa").out == f"{OTHER[:12]} -\n"
    assert weave("ps", "netns-a").out == "netns-a -\n"


def test_container_that_is_not_attached_is_not_taken_for_another(node, weave, engine):
    attached(node, other=OTHER)
    engine("docker", f"echo {NAMED} 0 /df")
    dns_add = make_parser()[0].parse_args(["dns-add", "df", "-h", "shop"])

    assert "no container 'df'" in weave("ps", "df").err
    assert host._selection(dns_add)["container"] == NAMED
