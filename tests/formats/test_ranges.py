"""A node finds its ranges in the state of each release."""

from tests.formats.recorded import each_sample
from weave_gossip.state import stored as state
from weave_gossip.state.stored_ranges import last_ranges, used_ranges


@each_sample()
async def test_upgraded_node_knows_its_ranges(sample, opened):
    loaded = await state.load_state(await opened(state, sample["node"]["gossip"]), None)

    found = used_ranges(loaded) or last_ranges(loaded)

    assert list(map(str, found)) == ["10.32.0.0/12", "fd00::/64"]
