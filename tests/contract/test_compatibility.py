"""`make lint` names each kind of break, planted in the sources of the last release."""

from __future__ import annotations

import pytest

from scripts.compatibility.__main__ import main
from scripts.former_releases import LAST_RELEASE, unpack

LAB = "lab/src/weave_lab"
RUNTIME = "libs/runtime/src/weave_runtime"
GOSSIP = "services/gossip/src/weave_gossip"
# For each file: a text, its replacement, and what the check must say.
PLANTED = {
    "proto/weave/ipam/v1/ipam.proto": [("rpc Lookup", "rpc Find", "Ipam/Lookup was removed")],
    "proto/src/weave/ipam/v1/ipam_pb2_grpc.py": [
        ("class Ipam:", "class Other:", "ipam_pb2_grpc.Ipam: public object was removed"),
    ],
    "cli/src/weave_cli/parsers/parser.py": [
        ('"--format"', '"--form"', "weave report: flag --format is gone")
    ],
    f"{LAB}/__main__.py": [
        ('"heal", _heal', '"mend", _heal', "weave-lab heal: the command is gone"),
        ("default=3", "required=True", "weave-lab up: requires flag --nodes now"),
        ('"--keep", action="store_true"', '"--keep"', "flag --keep without a value is gone"),
    ],
    f"{GOSSIP}/config.py": [
        ("node_uid:", "uid:", "weave_gossip: flag --node-uid is gone"),
        ('"CONN_LIMIT"', '"LIMIT"', "weave_gossip: variable CONN_LIMIT is gone"),
        ("resume: bool = option(False, ", "resume: bool = option(", "requires flag --resume now"),
    ],
    f"{RUNTIME}/lifecycle/options.py": [
        ('"json"', '"js"', "flag --log-format with the value json is gone")
    ],
    "libs/kubernetes/src/weave_kubernetes/api.py": [
        ("WEAVE_KUBE_API_SERVER", "WEAVE_API", "variable WEAVE_KUBE_API_SERVER is gone"),
    ],
    f"{RUNTIME}/network/http.py": [
        ('"/metrics"', '"/m"', "HTTP on --http-addr: route /metrics is gone")
    ],
    "cli/src/weave_cli/web/server.py": [('["pods",', '["pod",', "route /pods/WORD is gone")],
    f"{RUNTIME}/metrics/gathering.py": [
        ("up{{service", "up{{name", "weave_service_up: label service is gone")
    ],
    f"{GOSSIP}/metrics.py": [
        ('gossip_documents"', 'documents"', "weave_gossip_documents: the gauge is gone"),
        ("peers = Gauge", "peers = Histogram", "weave_gossip_peers: the gauge is gone"),
        ('"state"', '"phase"', "weave_gossip_connections: label state is gone"),
    ],
    "charts/weave-net/values.schema.json": [
        ('"podAnnotations"', '"annotations"', "chart value podAnnotations was removed"),
        ('"minimum": 576', '"minimum": 1280', "chart value mtu: "),
        ('"isolate",', "", "chart value networkPolicy.unknownPods: enum was"),
        ("(ms|s|m|h)", "(s|m)", "chart value metrics.podMonitor.interval: pattern was"),
        ('"cni",\n    "enc', '"cni", "later", "enc', "chart value later must be optional"),
    ],
    "libs/client/src/weave_client/synchronous.py": [
        ("def allocations", "def addresses", "Node.allocations: public object was removed"),
        ('pod: str = "", *', "pod: str, *", "flows(pod): parameter is now required"),
        ("def drops", "async def drops", "drops: `async` was added"),
    ],
}


@pytest.mark.slow
def test_check_names_each_planted_break(tmp_path, capsys):
    unpack(LAST_RELEASE, tmp_path)
    for name, changes in PLANTED.items():
        for old, new, _ in changes:
            text = (tmp_path / name).read_text()
            assert old in text
            (tmp_path / name).write_text(text.replace(old, new))

    status = main([LAST_RELEASE], tmp_path)

    said = capsys.readouterr().err
    assert [line for each in PLANTED.values() for _, _, line in each if line not in said] == []
    assert status == 1


def test_check_fails_without_the_commit():
    with pytest.raises(SystemExit, match=r"no commit 0123456789; .* `git fetch --unshallow`"):
        main(["0123456789"])
