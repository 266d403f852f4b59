"""The CRD of ClusterNetworkPolicy vanishes together with its policies."""

import pytest

from weave_kubernetes.annotations import LOST_POLICIES
from weave_kubernetes.api import ApiAway
from weave_kubernetes.lost_policies import LostPolicies
from weave_kubernetes.testing.api_server import node
from weave_kubernetes.testing.fixtures import server
from weave_kubernetes.testing.foreign import (
    begin_deletion,
    define_cluster_policies,
    delete_definition,
)

__all__ = ["server"]


async def agent(server, name="n1", sees=()):
    """An agent that has just started, and has looked once."""
    if f"/api/v1/nodes/{name}" not in server.objects:
        await server.put(f"/api/v1/nodes/{name}", node(name))
    made = LostPolicies(server.client(), name, "npc")
    await made.look({each: f"uid-{each}" for each in sees})
    return made


def events(server):
    return [item for path, item in server.objects.items() if "/events/" in path]


@pytest.fixture
async def witness(server):
    await define_cluster_policies(server)
    return await agent(server, sees=["shut", "vault"])


@pytest.fixture
async def lost(server, witness):
    await delete_definition(server)
    await witness.look({})
    return witness


@pytest.mark.parametrize("delete", [begin_deletion, delete_definition])
async def test_loss_is_a_problem_on_each_node_and_one_event(server, witness, delete):
    other = await agent(server, "n2", sees=["vault"])

    await delete(server)
    for each in (witness, other):
        await each.look({})

    (event,) = events(server)
    assert "shut, vault" in witness.problems[0].cause
    assert "shut, vault" in event["message"]
    assert other.problems


async def test_crd_without_policies_may_go(server, witness):
    await witness.look({})
    await delete_definition(server)
    await witness.look({})

    assert not witness.problems
    assert not events(server)


@pytest.mark.usefixtures("lost")
async def test_problem_outlasts_a_restart(server):
    assert "shut, vault" in (await agent(server)).problems[0].cause


async def test_problem_ends_when_the_crd_is_back(server, lost):
    await define_cluster_policies(server, uid="second")
    await lost.look({})

    assert not lost.problems
    assert not server.objects["/api/v1/nodes/n1"]["metadata"]["annotations"][LOST_POLICIES]


async def test_problem_ends_when_the_user_removes_the_annotation(server, lost):
    await server.put("/api/v1/nodes/n1", node("n1"))
    await lost.look({})

    assert not lost.problems


async def test_crd_that_is_back_at_once_gives_only_the_event(server, witness):
    await delete_definition(server)
    await define_cluster_policies(server, uid="second")
    await witness.look({})

    assert not witness.problems
    assert len(events(server)) == 1


async def test_policies_that_were_applied_again_may_be_deleted(server, witness):
    await delete_definition(server)
    await define_cluster_policies(server, uid="second")
    await witness.look({"shut": "another-uid"})

    await witness.look({})

    assert not events(server)


async def test_loss_is_found_after_an_outage(server, witness):
    await delete_definition(server)
    server.is_away = True
    with pytest.raises(ApiAway):
        await witness.look({})
    server.is_away = False

    await witness.look({})

    assert witness.problems


async def test_problem_stays_without_the_right_to_write_the_node(server, witness):
    server.forbidden.add("PATCH")
    await delete_definition(server)

    for _ in range(2):
        await witness.look({})

    assert witness.problems


async def test_nothing_is_claimed_without_the_right_to_read_the_crd(server, witness):
    server.forbidden.add("customresourcedefinitions")
    await delete_definition(server)

    await witness.look({})

    assert not witness.problems


async def test_look_costs_no_request_while_policies_stay(server, witness):
    server.requests.clear()

    await witness.look({"shut": "uid-shut"})

    assert not server.requests
