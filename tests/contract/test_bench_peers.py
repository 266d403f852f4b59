"""The benchmark beside Calico and kube-router: its input, its checks and what it reports."""

import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from bench.peers import chart, machine, memory, network, policies, programs
from bench.peers.results import MEASURES, Ratio, Results
from bench.plugin import BenchError

ROOT = Path(__file__).parents[2]
FILES = "calico-node", "calico", "kube-router", "calico-vxlan.yaml", "bpf/any.o"
CLIENTS = {"client-n1", "client-n2"}
RESULTS = Results(
    "two cores",
    {"Calico": "v3"},
    [
        Ratio("nodes", ours, "Calico & co", measure, median, median - 0.1, median + 0.1, "", "")
        for ours, median in (("weave-net", 0.9), ("weave-net with `fastPath`", 1.8))
        for measure in MEASURES
    ],
    {"ADD, ms": {"weave-net": 10.2, "Calico": 126.7}},
)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "bpf").mkdir()
    for name in FILES:
        (tmp_path / name).touch(0o755)
    return tmp_path


def python(*arguments):
    command = [sys.executable, "-m", *map(str, arguments)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_complete_folder_is_accepted(folder):
    programs.require(folder)


def test_error_names_only_what_is_wrong(folder):
    (folder / "calico").unlink()
    (folder / "bpf/any.o").unlink()
    (folder / "kube-router").chmod(0o644)

    with pytest.raises(BenchError) as raised:
        programs.require(folder)

    assert [line.strip().partition(":")[0] for line in str(raised.value).splitlines()[1:]] == [
        "calico is missing",
        "bpf/*.o is missing",
        "kube-router is not executable",
    ]


@pytest.mark.slow
def test_command_names_each_file_when_the_folder_does_not_exist(tmp_path):
    done = python("bench", "--peers", tmp_path / "none")

    assert (done.returncode, done.stderr.count(" is missing: ")) == (2, len(FILES))


@pytest.mark.parametrize(
    ("reaching", "has_policy", "faults"),
    [
        (CLIENTS, True, []),
        (CLIENTS | {"stranger-n1"}, True, ["the policy does not block stranger-n1"]),
        (CLIENTS | {"stranger-n2"}, True, ["the policy does not block stranger-n2"]),
        ({"client-n2"}, True, ["client-n1 does not reach the server"]),
        (CLIENTS | {"stranger-n1", "stranger-n2"}, False, []),
    ],
)
def test_policy_must_block_both_strangers_and_no_client(reaching, has_policy, faults):
    assert network.faults(reaching, has_policy=has_policy) == faults


def test_changed_setting_of_the_machine_is_named_but_a_new_one_is_not():
    found = machine.differences({"same": "1", "jit": "2"}, {"same": "1", "jit": "1", "new": "0"})

    assert found == ["jit was '2' and is '1'"]


def test_cluster_has_a_thousand_policies_and_five_name_the_app_of_a_pod():
    every = [policies.to_server("client"), *policies.many()]
    selectors = [each["spec"]["podSelector"]["matchLabels"] for each in every]

    assert len({each["metadata"]["name"] for each in every}) == 1000
    assert selectors.count(policies.app(3 * network.PODS_A_NODE - 1)) == 5


def test_map_counts_once_and_a_program_does_not():
    one, other = (f"map_type:\t1\nmemlock:\t{size}\nmap_id:\t{size}\n" for size in (100, 20))

    assert memory.map_bytes([one, one, other, "memlock:\t4096\nprog_id:\t7\n", "pos:\t0\n"]) == 120


def test_tables_have_only_the_parts_that_ran():
    *_, rates, agents = RESULTS.markdown().split("\n\n")

    assert rates.splitlines()[2] == "| weave-net | Calico & co |" + " 0.90 (0.80 to 1.00) |" * 4
    assert agents.splitlines()[::2] == [
        "| a node's agent | weave-net | Calico |",
        "| ADD, ms | 10 | 127 |",
    ]


def test_bars_begin_at_zero():
    bars = ET.fromstring(chart.svg(RESULTS.ratios)).findall("{*}rect")[-2:]

    slow, fast = (float(bar.get("width")) for bar in bars)
    assert fast / slow == pytest.approx(2, abs=0.01)


@pytest.mark.slow
def test_saved_figures_give_the_same_tables_and_chart(tmp_path):
    (tmp_path / "run.json").write_text(RESULTS.to_json())

    done = python("bench.peers", tmp_path / "run.json")

    assert done.stdout.startswith(RESULTS.markdown())
    assert (tmp_path / "run.svg").read_text() == chart.svg(RESULTS.ratios)
