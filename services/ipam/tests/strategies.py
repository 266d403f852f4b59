"""What property tests of the codecs draw from."""

from hypothesis import strategies as st

from weave_ipam.codec.values import MAX_EPOCH
from weave_ipam.core.values.documents import (
    AcceptorState,
    Acknowledgement,
    Ballot,
    ClaimQuestion,
    Fence,
    Holdings,
    Registration,
    SpaceDenied,
    SpaceRequest,
)
from weave_ipam.core.values.records import Allocation
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import (
    Block,
    Claim,
    Ended,
    Epoch,
    Genesis,
    Grant,
    Received,
    RingDocument,
)

UINT64 = st.integers(0, 2**64 - 1)
NAMES = st.from_regex(r"[a-zA-Z0-9][a-zA-Z0-9_.\-]{0,20}", fullmatch=True)

families = st.sampled_from(Family)
epochs = st.integers(0, MAX_EPOCH - 1).map(Epoch)
# Those in Coordination leave room for later ones.
recorded_epochs = st.integers(0, MAX_EPOCH // 2 - 1).map(Epoch)
peer_names = st.binary(min_size=6, max_size=6).filter(any).map(PeerName)


@st.composite
def prefixes(draw: st.DrawFn, *, hosts: bool = False) -> Prefix:
    family = draw(families)
    length = family.bits if hosts else draw(st.integers(0, family.bits))
    address = draw(st.integers(0, (1 << length) - 1)) << (family.bits - length)
    return Prefix(family, address, length)


hosts = prefixes(hosts=True)
geneses = st.lists(peer_names, min_size=1, unique=True).map(lambda n: Genesis(tuple(sorted(n))))
blocks = st.builds(Block, prefixes(), UINT64)
grants = st.builds(Grant, prefixes(), UINT64, peer_names, epochs, UINT64.filter(bool))
ended = st.lists(st.builds(Ended, peer_names, epochs)).map(tuple)
some_prefixes = st.lists(prefixes(), max_size=3).map(tuple)
holdings = st.none() | st.builds(Holdings, UINT64, some_prefixes, some_prefixes, UINT64)
registrations = st.lists(
    st.builds(Registration, peer_names, recorded_epochs, st.text(max_size=50), holdings)
).map(tuple)
ring_documents = st.builds(
    RingDocument,
    stamp=UINT64,
    universe=prefixes(),
    genesis=geneses,
    blocks=st.lists(blocks).map(tuple),
    grants=st.lists(grants).map(tuple),
    epoch=epochs,
    granted=UINT64,
    received=st.lists(st.builds(Received, peer_names, epochs, UINT64)).map(tuple),
    claim=st.none() | st.builds(Claim, UINT64, st.lists(prefixes(), min_size=1).map(tuple)),
    ended=ended,
)
ballots = st.builds(Ballot, UINT64, peer_names)
acceptor_states = st.one_of(
    st.builds(AcceptorState, st.none() | ballots),
    st.builds(AcceptorState, st.none() | ballots, ballots, geneses),
)
messages = st.one_of(
    st.builds(SpaceRequest, prefixes(), epochs, st.booleans()),
    st.builds(SpaceDenied, prefixes(), st.text(max_size=100)),
    st.builds(ClaimQuestion, prefixes(), UINT64),
    st.builds(
        Acknowledgement,
        prefixes(),
        UINT64,
        epochs,
        st.lists(prefixes()).map(tuple),
        st.lists(hosts).map(tuple),
    ),
)
fences = st.builds(Fence, peer_names, recorded_epochs, peer_names)
attachment_keys = st.builds(
    AttachmentKey, NAMES, NAMES.map(ContainerId), st.just("eth0") | st.just("net1")
)
workloads = st.builds(Workload, NAMES, NAMES, NAMES)
allocations = st.builds(
    Allocation,
    key=attachment_keys,
    addresses=st.lists(hosts, max_size=3).map(tuple),
    workload=workloads,
    generation=UINT64,
    since=st.floats(0, 1e12),
    adopted=st.booleans(),
)
