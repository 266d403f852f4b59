"""The requests of an agent in a large cluster."""

import pytest

from tests.k8s.rendering import Refused, containers


@pytest.mark.parametrize(
    ("nodes", "cpu", "memory"), [(None, "20m", "48Mi"), (0, "20m", "48Mi"), (5000, "70m", "328Mi")]
)
def test_requests_grow_with_the_expected_nodes(nodes: int | None, cpu: str, memory: str) -> None:
    npc = containers({"expectedNodes": nodes})["npc"]

    assert npc["resources"] == {"requests": {"cpu": cpu, "memory": memory}}


def test_given_resources_replace_the_calculated_ones() -> None:
    given = {"requests": {"memory": "1Gi"}}

    npc = containers({"expectedNodes": 5000, "resources": {"npc": given}})["npc"]

    assert npc["resources"] == given


def test_negative_number_of_nodes_is_refused() -> None:
    with pytest.raises(Refused, match="expectedNodes"):
        containers({"expectedNodes": -1})
