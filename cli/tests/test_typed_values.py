"""Each typed value takes effect, or the command refuses."""

import pytest

from weave.gossip.v1 import gossip_pb2
from weave_cli.cluster import parser as plugin
from weave_cli.console.failure import Failure
from weave_cli.launch import checks, settings
from weave_cli.launch.parser import variables
from weave_cli.parsers.parser import make_parser
from weave_model.footprint import Footprint


def parsed(line):
    return make_parser()[0].parse_args(line.split())


def wanted(line, kept=(), **environ):
    return variables(parsed(f"launch {line}"), environ, dict(kept))


@pytest.mark.parametrize(
    ("flag", "name"),
    [
        ("--ipalloc-range", "IPALLOC_RANGE"),
        ("--ipalloc-default-subnet", "IPALLOC_DEFAULT_SUBNET"),
        ("--trusted-subnets", "WEAVE_TRUSTED_SUBNETS"),
    ],
)
def test_lists_of_launch_take_all_values(flag, name):
    assert wanted(f"{flag} 10.32.0.0/12 {flag} fd00:32::/64") == {name: "10.32.0.0/12,fd00:32::/64"}
    with pytest.raises(Failure, match="is empty"):
        wanted(f"{flag} 10.32.0.0/12 {flag}=")


@pytest.mark.parametrize(
    "line",
    [
        "launch --mtu 1400 --mtu 1300",
        "launch --password hidden1 --password hidden2",
        "launch --password-file a --password-file b",
        "attach --interface a box --interface b",
        "status -o text -o json",
        "report -f a --format b",
        "flows --pod a/b --pod a/c",
        "policy dry-run -n default -n other file",
        "migration check --range 10.48.0.0/12 --range fd00::/64",
        "web --port 1 --port 2",
        "--run-dir a --run-dir b status",
    ],
)
def test_second_value_of_an_option_is_refused(line, capsys):
    with pytest.raises(SystemExit, match="2"):
        parsed(line)

    said = capsys.readouterr().err
    assert "takes one value" in said
    assert "hidden" not in said


def test_kubectl_plugin_refuses_a_second_value(capsys):
    with pytest.raises(SystemExit, match="2"):
        plugin.make_parser().parse_args(["flows", "--pod=a/b", "--pod=a/c"])

    assert "takes one value" in capsys.readouterr().err


def test_same_value_may_be_repeated():
    assert parsed("status -o json -o json").output == "json"


@pytest.mark.parametrize(
    ("line", "name", "words"),
    [
        ("launch a --mtu 1400 b --no-dns c", "peers", ["a", "b", "c"]),
        ("rmpeer a --force b", "peers", ["a", "b"]),
        ("connect a --replace b", "targets", ["a", "b"]),
        ("attach 10.32.0.9 --interface x box", "words", ["10.32.0.9", "box"]),
        ("ps a -o json b", "ids", ["a", "b"]),
        ("why a b --live 80", "port", "80"),
        ("policy dry-run a --delete b", "file", ["a", "b"]),
        ("policy dry-run --delete -- -a", "file", ["-a"]),
    ],
)
def test_words_may_follow_options(line, name, words):
    assert getattr(parsed(line), name) == words


@pytest.mark.parametrize(
    "line",
    [
        "--password a --password-file /etc/passwd",
        "--password-file /etc/passwd --unset WEAVE_PASSWORD",
        "--mtu 1400 --unset WEAVE_MTU",
        "--no-dns --unset WEAVE_DNS",
        "host2 --unset KUBE_PEERS",
        "--no-dns --dns-domain example.org",
    ],
)
def test_options_that_cancel_each_other_are_refused(line):
    with pytest.raises(Failure, match="no effect"):
        wanted(line)


def test_domain_is_refused_while_a_kept_value_turns_names_off():
    with pytest.raises(Failure, match="--unset WEAVE_DNS"):
        wanted("--dns-domain example.org", {"WEAVE_DNS": "No"})


def test_line_ends_are_removed_from_given_and_kept_values():
    found = wanted("", {"WEAVE_DOCKER": "false\r"}, WEAVE_BASE_PORT="7000\r", WEAVE_MTU="\r")

    assert found == {"WEAVE_DOCKER": "false", "WEAVE_BASE_PORT": "7000"}
    assert Footprint.parse("7000\r").port == 7000


def test_choices_are_read_in_any_case(monkeypatch, tmp_path):
    monkeypatch.setattr(checks.compiled, "find", tmp_path.joinpath)

    with pytest.raises(Failure, match=r"flow_cache\.o"):
        checks.installation({"WEAVE_FAST_PATH": "Auto"})


def test_gossip_gets_the_default_range_and_so_refuses_another():
    assert settings.environment({}, "gossip")["IPALLOC_RANGE"] == "10.32.0.0/12"


def test_help_refuses_a_word_behind_the_command(weave):
    done = weave("help", "launch", "stop")

    assert done.status == 2
    assert "weave launch stop: unknown command" in done.err


def test_forget_names_what_was_no_target(node, weave):
    status = node.answers["gossip", "GetStatus"]
    status.targets[:] = ["10.99.0.7:6783"]

    def forget(_):
        del status.targets[:]
        return gossip_pb2.ForgetResponse()

    node.answers["gossip", "Forget"] = forget

    assert weave("forget", "10.99.0.7").err == ""
    assert "nothing was forgotten" in weave("forget", "10.99.0.7").err


def test_peer_without_addresses_does_not_block_rmpeer(node, weave):
    node.answers["gossip", "GetStatus"].peers.add(name="1a:2b:3c:4d:5e:09", nickname="stray")

    done = weave("rmpeer", "n3")

    assert done.status == 0, done.err
    removed = [request.peer for _, rpc, request in node.requests if rpc == "Reclaim"]
    # It may be alive, and have got a block that this host does not know of.
    assert removed == ["n3"]
