"""The Deployment of the page of `weave web`."""

from __future__ import annotations

from pathlib import Path

import yaml

from tests.k8s.rendering import CHART, Object, render
from weave_cli.parsers.parser import make_parser

VALUES: Object = yaml.safe_load(Path(CHART / "ci" / "web-values.yaml").read_text())


def page() -> Object:
    """The spec of its pod."""
    (found,) = (each for each in render(VALUES) if each["kind"] == "Deployment")
    spec: Object = found["spec"]["template"]["spec"]
    return spec


def test_no_page_runs_by_default() -> None:
    assert all(each["kind"] != "Deployment" for each in render())


def test_page_has_no_privileges_and_no_account() -> None:
    spec = page()
    (container,) = spec["containers"]

    assert not spec["automountServiceAccountToken"]
    assert spec["securityContext"]["runAsNonRoot"]
    assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    # It listens on loopback. Only processes of the node and `kubectl port-forward` reach it.
    assert "ports" not in container
    assert [volume["name"] for volume in spec["volumes"]] == ["certificate"]


def test_page_starts_with_known_options() -> None:
    (container,) = page()["containers"]
    program, *words = container["command"]

    arguments = make_parser()[0].parse_args(words)

    assert (program, arguments.command) == ("weave", "web")
    assert (arguments.node, arguments.certificates, arguments.forever) == (
        "$(NODE)",
        container["volumeMounts"][0]["mountPath"],
        True,
    )


def test_page_does_not_need_the_pod_network() -> None:
    """Otherwise its pod would stay after an uninstall, and faults would hide the page."""
    assert page()["hostNetwork"]


def test_page_is_not_an_agent() -> None:
    kinds = ("DaemonSet", "Deployment")
    agents, web = (
        next(each["spec"] for each in render(VALUES) if each["kind"] == kind) for kind in kinds
    )

    chosen, labels = agents["selector"]["matchLabels"], web["template"]["metadata"]["labels"]
    assert not chosen.items() <= labels.items()


def test_page_alone_renders_no_key_and_may_use_only_its_own_secret() -> None:
    name = "weave-net-web-certificates"
    rendered = render({"web": {"enabled": True}, "api": {"remote": {"administrators": ["a"]}}})

    own = {each["kind"]: each for each in rendered if each["metadata"]["name"] == name}
    agents = str([each for each in rendered if each["kind"] == "DaemonSet"])
    assert not own["Secret"].keys() & {"data", "stringData"}
    assert [rule["resourceNames"] for rule in own["Role"]["rules"]] == [[name]]
    assert "node.key" in agents
    assert "page.key" not in agents
    assert "ADMINISTRATORS" not in agents
