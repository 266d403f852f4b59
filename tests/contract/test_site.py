"""The pages that `make docs` creates. MkDocs itself checks their links."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from scripts.site.__main__ import navigation, reference_pages
from scripts.site.pages import nest_lists, pages, relink

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def reference() -> dict[str, str]:
    return dict(reference_pages())


@pytest.mark.slow
def test_each_command_has_a_section(reference: dict[str, str]) -> None:
    sections = re.findall(r"^## weave (.+)$", reference["reference/command.md"], re.MULTILINE)

    assert {"status", "rmpeer", "policy", "policy explain", "policy dry-run"} <= set(sections)


def test_option_has_flag_variable_and_default(reference: dict[str, str]) -> None:
    page = reference["reference/options.md"]

    assert "| `--conn-limit`<br>`CONN_LIMIT` | maximum number of links; 0: no limit |" in page
    assert {"gossip", "ipam", "router", "npc", "cni-shim", "remote", "host"} == set(
        re.findall(r"^## (.+)", page, re.MULTILINE)
    )


@pytest.mark.slow
def test_metric_has_type_and_labels(reference: dict[str, str]) -> None:
    page = reference["reference/metrics.md"]

    assert "| `weave_ips` | gauge | `family`, `state` | Number of IP addresses. |" in page
    assert "| `weave_cni_requests_total` | counter | `command`, `result` |" in page
    assert "| `weave_cni_add_seconds` | histogram |  |" in page


def test_operations_page_says_what_to_do_after_each_alert() -> None:
    rules = yaml.safe_load((ROOT / "charts/weave-net/monitoring/alerts.yaml").read_text())
    alerts = {rule["alert"] for group in rules["groups"] for rule in group["rules"]}
    page = (ROOT / "docs/observe.md").read_text().partition("## Alerts")[2]

    explained = re.findall(r"^\| (`Weave\w+`(?:, `Weave\w+`)*) \|", page, re.MULTILINE)

    assert {name.strip("`") for each in explained for name in each.split(", ")} == alerts


def test_each_rpc_and_message_has_a_section(reference: dict[str, str]) -> None:
    for source in (ROOT / "proto").glob("weave/*/v1/*.proto"):
        page = reference[f"reference/interfaces/{source.parts[-3]}.md"]
        names = re.findall(r"^(?:  rpc|message|enum) (\w+)", source.read_text(), re.MULTILINE)

        assert [name for name in names if not re.search(rf"^##+ {name}$", page, re.MULTILINE)] == []


@pytest.mark.slow
def test_comment_keeps_its_names_and_code(reference: dict[str, str]) -> None:
    page = reference["reference/interfaces/router.md"]

    assert "NOT\\_FOUND (no namespace at `netns_path`)." in page
    assert "attachment/&lt;network&gt;" in page


def test_link_out_of_the_pages_becomes_text() -> None:
    places = {"a.md": "b/a.md", "../lab": None}

    text = relink("[a page](a.md#part), [the lab](../lab), [a site](https://x.example)", places.get)

    assert text == "[a page](b/a.md#part), the lab, [a site](https://x.example)"


@pytest.mark.parametrize(
    ("text", "nested"),
    [
        ("Say:\n- a\n- b\n", "Say:\n\n- a\n- b\n"),
        ("They are\n0. Then\n", "They are\n0. Then\n"),
        ("- a\n  b\n- c\n", "- a\n    b\n- c\n"),
        ("- a\n\n  b\n- c\n", "- a\n\n    b\n\n- c\n"),
        ("1. a\n\n   ```sh\n   if x\n     y\n   ```\n\nb\n", None),
        ("1. a\n   - b\n     c\n2. d\n", "1. a\n    - b\n        c\n2. d\n"),
        ("```text\n- a\n  b\n```\n", "```text\n- a\n  b\n```\n"),
    ],
)
def test_lists_are_nested_by_four_spaces(text: str, nested: str | None) -> None:
    code = "1. a\n\n    ```sh\n    if x\n      y\n    ```\n\nb\n"

    assert nest_lists(text) == (nested or code)


def test_navigation_contains_each_page() -> None:
    entries = [{"Decisions": ["adr/README.md", "adr/0*"]}]

    found = navigation(entries, ["adr/0001.md", "adr/0002.md", "adr/README.md", "mesh.md"])

    decisions = {"Decisions": ["adr/README.md", "adr/0001.md", "adr/0002.md"]}
    assert found == [decisions, {"More": ["mesh.md"]}]


def test_each_document_has_a_page_of_its_own() -> None:
    places = [place for place, _ in pages(ROOT)]

    assert len(places) == len(set(places))
    assert {"index.md", "chart.md", "operations.md", "services/gossip.md"} <= set(places)
