"""Values that exist only while a task uses them."""

from __future__ import annotations

from weave_runtime.tasks.in_use import ValuesInUse


def test_users_of_one_key_share_a_value_until_the_last_one_ends() -> None:
    values = ValuesInUse[str, list[str]](lambda key: [key])

    with values.use("a") as first:
        with values.use("a") as second, values.use("b") as other:
            assert first is second
            assert other == ["b"]
        assert "b" not in values
        assert values.get("a") is first

    assert list(values) == []
    with values.use("a") as later:
        assert later is not first
