"""When the policy is left alone. tests/plain_host/test_reach.py has a real dockerd."""

import pytest

from weave_host import programs
from weave_host.docker.forward_policy import ForwardPolicy

RULES = "-P FORWARD ACCEPT\n-A FORWARD -j DOCKER-USER\n"
BOOTED = {"note": "", "run/docker.pid": "7"}


@pytest.mark.parametrize(
    ("files", "rules", "changes"),
    [
        (BOOTED, RULES, 1),
        ({"run/docker.pid": "7"}, RULES, 0),
        ({"note": ""}, RULES, 0),
        (BOOTED, "-P FORWARD ACCEPT\n", 0),
        (BOOTED | {"etc/docker/daemon.json": '{"ip-forward-no-drop": true}'}, RULES, 0),
        (BOOTED | {"etc/docker/daemon.json": '{"ip-forward": false}'}, RULES, 0),
        (BOOTED | {"proc/7/cmdline": "dockerd\0--ip-forward=false\0"}, RULES, 0),
        (BOOTED | {"proc/7/cmdline": "dockerd\0--ip-forward-no-drop\0"}, RULES, 0),
    ],
)
async def test_policy_is_set_once_and_only_in_place_of_docker(
    tmp_path, monkeypatch, files, rules, changes
):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    words = []

    async def iptables(*argv):
        words.extend(argv)
        return rules

    monkeypatch.setattr(programs, "run", iptables)
    policy = ForwardPolicy(tmp_path / "note", tmp_path)

    await policy.arrange()
    await policy.arrange()

    assert words.count("DROP") == changes
