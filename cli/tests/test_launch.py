"""The options and files of `weave launch`. tests/plain_host runs it."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from weave_cli.console.failure import Failure
from weave_cli.launch import adoption, mesh_secret, old_host, programs, settings
from weave_cli.launch.old_host import Container, Survey
from weave_cli.launch.parser import variables
from weave_cli.parsers.parser import make_parser

SAMPLES = Path(__file__).parents[2] / "tests/formats/launch"
KEPT = {"WEAVE_PASSWORD": "kept", "KUBE_PEERS": "a b"}


def wanted(*words, **environ):
    return variables(make_parser()[0].parse_args(["launch", *words]), environ, KEPT)


def test_launch_keeps_what_is_not_given():
    assert wanted(WEAVE_MTU="", HOME="/root") == KEPT
    assert wanted("--mtu=1", "c", WEAVE_MTU="2") == KEPT | {"KUBE_PEERS": "c", "WEAVE_MTU": "1"}
    assert wanted("--resume", "--unset=WEAVE_PASSWORD") == {"WEAVE_RESUME": "true"}


@pytest.mark.parametrize("word", ["--password=", "--password-file=/dev/null", "--password=\udcff"])
def test_empty_or_binary_secret_is_refused(word):
    with pytest.raises(Failure, match=r"is empty|UTF-8"):
        wanted(word)


@pytest.mark.parametrize("text", ["", " \t", "\r"])
def test_empty_former_secret_is_ignored(text):
    assert wanted(WEAVE_PASSWORD_PREVIOUS=text) == KEPT


@pytest.mark.parametrize("text", ["", " \t", "\r"])
def test_secret_variable_that_is_set_but_empty_is_refused(text):
    name = "WEAVE_PASSWORD"
    with pytest.raises(Failure, match=f"{name} is empty"):
        wanted(**{name: text})
    assert name not in wanted(f"--unset={name}", **{name: text})


def test_secret_of_an_option_replaces_an_empty_variable():
    assert wanted("--password=given", WEAVE_PASSWORD="")["WEAVE_PASSWORD"] == "given"


@pytest.mark.parametrize(
    ("kept", "words"),
    [
        ({}, "no secret: any host can join, and nothing is encrypted"),
        ({"WEAVE_ENCRYPTION": "off"}, "no secret"),
        (KEPT | {"WEAVE_ENCRYPTION": "off"}, "packets of containers are not encrypted"),
        (KEPT | {"WEAVE_PASSWORD_OPTIONAL": "true\r"}, "any host can join"),
        (KEPT | {"WEAVE_PUBLISHED_ONLY": "false"}, "other networks reach all ports"),
    ],
)
def test_last_line_names_a_protection_that_is_off(kept, words):
    assert words in settings.last_line(kept, "advice")
    assert settings.last_line(KEPT, "advice") == "weave-net is running; advice"


def test_host_that_a_former_release_launched_is_closed():
    kept = settings.load(SAMPLES / "variables-1.json")
    opened = kept | {"WEAVE_PUBLISHED_ONLY": "false"}

    assert settings.environment(kept, "router")["WEAVE_PUBLISHED_ONLY"] == "true"
    assert settings.environment(opened, "router")["WEAVE_PUBLISHED_ONLY"] == "false"


def test_misspelled_variable_to_unset_is_refused():
    assert wanted("--unset=WEAVE_PASSWORD_OPTIONAL", "--unset=CONN_LIMIT") == KEPT
    assert wanted("--unset=WEAVE_ODD", WEAVE_ODD="1") == KEPT
    for name in ("WEAVE_PASSWORD_OPTINAL", "PASSWORD_OPTIONAL"):
        with pytest.raises(Failure, match="--unset"):
            wanted(f"--unset={name}")


@pytest.mark.parametrize(("connected", "owners"), [("abc", "a"), ("a", "abca")])
def test_adoption_must_count_all_hosts(connected, owners):
    peers, entries = [{"Name": n} for n in connected], [{"Peer": n} for n in owners]
    report = {
        "Router": {"Name": "a", "Encryption": False, "Targets": None, "Peers": peers},
        "IPAM": {"Range": "10.32.0.0/12", "DefaultSubnet": "10.32.0.0/12", "Entries": entries},
    }

    with pytest.raises(Failure, match="knows 3 hosts"):
        old_host.with_its_options(report, {})
    for given in ({"KUBE_PEERS": "b c"}, {"IPALLOC_INIT": "consensus=2"}):
        assert old_host.with_its_options(report, given).items() >= given.items()


def test_second_try_forgets_the_former_address_of_a_container(monkeypatch):
    web, disconnected, written = Container("web"), Container("db"), []
    earlier = Survey({"10.32.0.1": web, "10.32.0.2": disconnected}, [], "")
    monkeypatch.setattr(adoption, "load", lambda: earlier)
    monkeypatch.setattr(adoption, "_write", lambda record, *_: written.append(record))

    adoption.save(Survey({"10.32.0.3": web}, [], ""), adoption.Rest())

    assert written[-1].containers == {"10.32.0.2": disconnected, "10.32.0.3": web}


def test_only_gossip_and_router_get_the_secret(monkeypatch):
    monkeypatch.setenv("WEAVE_PASSWORD", "of the caller")

    names = "gossip", "router", "ipam", ""
    found = [settings.environment(KEPT, name).get("WEAVE_PASSWORD") for name in names]

    assert found == ["kept", "kept", None, None]


def test_recorded_files_are_read_and_written_alike(tmp_path):
    for name, load in ((settings.FILE.name, settings.load), (adoption.FILE.name, adoption.load)):
        settings.save(msgspec.to_builtins(load(SAMPLES / name)), tmp_path / name)

        assert (tmp_path / name).read_bytes() == (SAMPLES / name).read_bytes()


@pytest.mark.parametrize("text", ["", "[1]", '{"containers": 1}'])
def test_damaged_file_is_named(tmp_path, text):
    (tmp_path / "file").write_text(text)

    with pytest.raises(Failure, match="file is damaged"):
        adoption.load(tmp_path / "file")


@pytest.mark.slow
def test_commands_load_without_what_only_linux_has(tmp_path):
    script = f"""
import importlib, os, pkgutil, socket, sys, sysconfig
sysconfig.get_config_vars()
sys.modules.update(pyroute2=None, uvloop=None)
del socket.AF_NETLINK, socket.AF_PACKET, socket.SO_PEERCRED, socket.SO_MARK, os.O_PATH
import weave_cli.cluster, weave_cli.web.command, weave_cli.__main__
for each in pkgutil.walk_packages(weave_cli.cluster.__path__, "weave_cli.cluster."):
    importlib.import_module(each.name)
sys.platform = "darwin"
weave_cli.__main__.main(["--run-dir", "{tmp_path}", "launch"])"""

    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=False
    )

    assert done.stderr == "ERROR: weave launch: the services need Linux\n"


def decided(given, kept=None, *, has_run=False, wants_open=False):
    return mesh_secret.decide(given, kept, has_run=has_run, wants_open=wants_open)


@pytest.mark.parametrize("given", [{}, {"WEAVE_ENCRYPTION": "off"}, {"WEAVE_PASWORD": "misspelt"}])
def test_first_launch_alone_creates_a_secret_and_the_second_keeps_it(given):
    first = decided(given)

    assert len(first["WEAVE_PASSWORD"]) >= 32
    assert first != decided(given)
    assert decided(first, first, has_run=True) == first
    assert first["WEAVE_PASSWORD"] not in mesh_secret.how_to_join(first)


@pytest.mark.parametrize(
    ("given", "kept", "has_run"),
    [
        ({"KUBE_PEERS": "a"}, None, False),
        ({"KUBE_PEERS": "a", "WEAVE_ENCRYPTION": "off"}, None, False),
        ({"WEAVE_PASSWORD_OPTIONAL": "true"}, None, False),
        ({}, None, True),
        ({}, KEPT, False),
    ],
)
def test_host_begins_to_run_without_a_secret_only_with_the_flag(given, kept, has_run):
    with pytest.raises(Failure, match=r"(?s)--password-file.*--open-mesh"):
        decided(given, kept, has_run=has_run)
    assert decided(given, kept, has_run=has_run, wants_open=True) == given


@pytest.mark.parametrize("kept", [{}, {"KUBE_PEERS": "a"}, KEPT | {"WEAVE_PASSWORD_OPTIONAL": "1"}])
@pytest.mark.parametrize("given", [{}, {"KUBE_PEERS": "b"}])
def test_host_of_an_open_mesh_needs_no_flag(given, kept):
    assert decided(given, kept, has_run=True) == given


def test_flag_for_an_open_mesh_drops_no_secret():
    with pytest.raises(Failure, match="no effect beside a secret"):
        decided(KEPT, KEPT, wants_open=True)


def test_copy_of_the_secret_follows_the_variables(tmp_path, monkeypatch):
    monkeypatch.setattr(mesh_secret, "COPY", tmp_path / "secret")
    for secret in ("first", "second, ü\nin two lines"):
        mesh_secret.write_copy({"WEAVE_PASSWORD": secret})
        assert wanted(f"--password-file={tmp_path}/secret")["WEAVE_PASSWORD"] == secret

    mesh_secret.write_copy({})

    assert not list(tmp_path.iterdir())


def test_a_failed_program_is_not_taken_for_an_empty_list():
    assert programs.listing("/no/docker") == []
    with pytest.raises(Failure):
        programs.listing("false")


def test_launch_takes_variables_without_a_prefix_except_that_for_npc():
    names = ["KUBE_PEERS", "CONN_LIMIT", "NO_MASQ_LOCAL", "EXPECT_NPC", "PATH"]

    assert list(filter(settings.is_option, names)) == names[:3]


def test_long_secret_file_is_named_with_the_limit(tmp_path):
    (tmp_path / "secret").write_text("x" * 200_000)

    with pytest.raises(Failure, match=f"{tmp_path}/secret has more than 131000 bytes"):
        wanted(f"--password-file={tmp_path}/secret")


def test_long_list_of_peers_is_named_with_the_limit():
    with pytest.raises(Failure, match="KUBE_PEERS has more than 131000 bytes"):
        wanted(*["a" * 50] * 3000)


@pytest.mark.kernel
@pytest.mark.parametrize(("words", "warns"), [("--open-mesh a", True), ("", False)])
def test_dry_run_warns_as_a_launch_does(words, warns):
    hide = "mount -t tmpfs none /run; mount -t tmpfs none /var/lib; ip link set lo up"
    launch = f"{sys.executable} -m weave_cli launch --foreground --dry-run {words}"

    said = subprocess.check_output(["unshare", "-nm", "sh", "-ec", f"{hide}; {launch}"], text=True)

    assert "nothing was changed" in said
    assert ("WARNING: there is no secret: any host can join" in said) is warns
