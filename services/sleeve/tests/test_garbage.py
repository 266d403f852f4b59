"""Each change of keys replaces the device. The process rarely collects old garbage."""

import gc
import os

from weave_runtime import memory_files
from weave_sleeve.ciphers import LibraryCiphers
from weave_sleeve.packet_loops import PacketLoops

DEVICES = 100


def test_former_device_is_freed_without_the_garbage_collector(library):
    def replace_device():
        with os.fdopen(memory_files.create("table"), "rb") as table:
            LibraryCiphers(str(library)).key_pair(os.urandom(32))
            PacketLoops(str(library), table.fileno(), -1, -1, -1).release()

    gc.disable()
    try:
        replace_device()
        before = len(gc.get_objects())
        for _ in range(DEVICES):
            replace_device()
        assert len(gc.get_objects()) - before < DEVICES
    finally:
        gc.enable()
