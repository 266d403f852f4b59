"""What ipam stores once it records its holdings."""

from weave_ipam.codec.coordination import encode_returns
from weave_ipam.codec.store import entries_of
from weave_ipam.core.values.documents import Holdings, Registration
from weave_ipam.core.values.records import BoundRecord, DocumentRecord
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Block, Genesis, RingDocument

PEER = PeerName.parse("02:00:00:00:00:02")
STAMP = 0x0102030405060708
BLOCKS = (Prefix.parse("10.32.0.0/13"), Prefix.parse("fd00:32::/49"))
LIFE = Registration(PEER, 1, "node-2", Holdings(STAMP, BLOCKS, (Prefix.parse("10.40.0.1/32"),), 9))
DOCUMENT = RingDocument(
    Prefix.parse("10.32.0.0/12"), Genesis((PEER,)), (Block(BLOCKS[0], 1),), epoch=1, stamp=STAMP
)


def sample():
    entries = entries_of([BoundRecord(), DocumentRecord(DOCUMENT)])
    store = {key: value.hex() for key, value in entries.items()}
    return {"returns": encode_returns([LIFE], 9).hex(), "store": store}
