"""Templates of `weave report -f`."""

from __future__ import annotations

import json

import pytest

from cli.tests.command import Weave
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.status.templates import render

REPORT = {
    "Version": "0.1.0",
    "Ready": True,
    "Peers": [{"Name": "n1", "Port": 6783, "Links": []}, {"Name": "n2", "Port": 1, "Links": ["a"]}],
    "Shares": {"n2": 5, "n1": 7},
    "Empty": [],
}


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("{{.Version}}", "0.1.0"),
        ("{{ .Ready }} {{len .Peers}}", "true 2"),
        ("{{json .Peers}}", json.dumps(REPORT["Peers"])),
        ("{{.Peers | len}}", "2"),
        ("{{range .Peers}}{{.Name}}:{{.Port}} {{end}}", "n1:6783 n2:1 "),
        ("{{range .Peers}}{{.Name}} of {{$.Version}}\n{{end}}", "n1 of 0.1.0\nn2 of 0.1.0\n"),
        ("{{range .Shares}}{{.}},{{end}}", "7,5,"),
        ("{{range .Empty}}x{{else}}none{{end}}", "none"),
        ("{{range .Peers}}{{if .Links}}{{.Name}}{{end}}{{end}}", "n2"),
        ('{{range .Peers}}{{if eq .Name "n1"}}first{{else}}other{{end}} {{end}}', "first other "),
        ("{{if not .Empty}}a{{end}}{{with .Shares}}{{.n1}}{{end}}", "a7"),
        ('a {{- "\\n" -}} b{{/* nothing */}}', "a\nb"),
    ],
)
def test_template_gives_what_go_gives(template: str, text: str) -> None:
    assert render(template, REPORT) == text


@pytest.mark.parametrize(
    ("template", "reason"),
    [
        ("{{.Router.Name}}", "there is no field Router; there are Version, Ready"),
        ("{{range .Peers}}{{.Name}}", "{{range .Peers}} has no {{end}}"),
        ("{{end}}", "{{end}} has no beginning"),
        ("{{range .Version}}{{end}}", "range .Version: this is not a list"),
        ("{{printf .Version}}", "unknown word printf"),
        ("{{.Version .Ready}}", "{{.Version .Ready}} cannot be evaluated"),
        ("{{len .Ready}}", "{{len .Ready}} cannot be evaluated"),
        ("{{}}", "{{}} cannot be evaluated"),
    ],
)
def test_mistake_in_a_template_is_named(template: str, reason: str) -> None:
    with pytest.raises(Unusable) as refused:
        render(template, REPORT)

    assert reason in str(refused.value)


def test_report_takes_a_template_of_weave_net(weave: Weave) -> None:
    done = weave("report", "-f", "{{range .Router.Peers}}{{.NickName}} {{end}}")

    assert (done.out, done.err) == ("n1 n2 n3 \n", "")
