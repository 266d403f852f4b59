"""libnftables keeps no copy of a table that it has listed."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.kernel

PROGRAM = """
import ctypes
from weave_router.kernel.firewall.nftables import Nftables

# struct mallinfo2. The eighth field has the bytes in use.
class Heap(ctypes.Structure):
    _fields_ = [(f"_{n}", ctypes.c_size_t) for n in range(10)]

heap = ctypes.CDLL(None).mallinfo2
heap.restype = Heap
nft = Nftables()
before = heap()._7
nft.run("ip x", "table ip x { chain c { " + "tcp dport 1 ip ttl 2 accept; " * 2000 + "}; }")
assert len(nft.listing("ip x")) > 2000
print(heap()._7 - before)
"""


def test_listed_rules_take_no_memory_afterwards():
    command = ["unshare", "--net", sys.executable, "-c", PROGRAM]

    kept_bytes = int(subprocess.check_output(command))

    assert kept_bytes < 2_000_000
