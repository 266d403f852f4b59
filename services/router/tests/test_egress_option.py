"""The option `egress`."""

import pytest

from weave_model.attachment import Workload
from weave_model.egress import check_ranges, parse_entry
from weave_model.prefix import Prefix
from weave_router.core.settings import Settings


@pytest.mark.parametrize(
    ("text", "namespace", "name", "is_selected"),
    [
        ("pay=192.0.2.10", "pay", "web-0", True),
        ("pay=192.0.2.10", "payments", "web-0", False),
        ("pay=192.0.2.10", "", "", False),
        ("pay/web-*=192.0.2.10", "pay", "web-0", True),
        ("pay/web-*=192.0.2.10", "pay", "old-web-0", False),
        ("pay/a.b=192.0.2.10", "pay", "a-b", False),
    ],
)
def test_entry_selects_by_namespace_and_name(text, namespace, name, is_selected):
    assert parse_entry(text).selects(Workload(namespace, name)) is is_selected


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("pay", "expected NAMESPACE"),
        ("*=192.0.2.10", "expected NAMESPACE"),
        ("pay=192.0.2.10@", "expected NAMESPACE"),
        ("pay=192.0.2.0/24", "is not an IP address"),
        ("pay=192.0.2.10+192.0.2.10", "is there twice"),
        ("pay=fe80::1", "link-local"),
        ("pay=192.0.2.10@198.51.100.1/24", "host bits"),
        ("pay=" + "+".join(f"192.0.2.{n}" for n in range(1, 18)), "at most 16"),
    ],
)
def test_wrong_entry_is_refused_with_its_cause(text, cause):
    with pytest.raises(ValueError, match=cause):
        parse_entry(text)


@pytest.mark.parametrize(
    ("texts", "cause"),
    [
        (["pay=192.0.2.10", "pay/web=192.0.2.11"], "would never apply"),
        (["pay=192.0.2.10@198.51.0.0/16", "pay=192.0.2.11@198.51.100.0/24"], "would never apply"),
        ([f"n{n}=192.0.2.10" for n in range(65)], "at most 64"),
    ],
)
def test_entries_that_do_not_fit_together_are_refused(texts, cause):
    with pytest.raises(ValueError, match=f"option egress: .*{cause}"):
        Settings(egress=tuple(map(parse_entry, texts)))


@pytest.mark.parametrize("text", ["pay=10.32.0.9", "pay=192.0.2.10@10.33.0.0/16"])
def test_address_of_pods_is_refused(text):
    with pytest.raises(ValueError, match=r"inside the address range of pods, 10\.32\.0\.0/12"):
        check_ranges([parse_entry(text)], [Prefix.parse("10.32.0.0/12")])
