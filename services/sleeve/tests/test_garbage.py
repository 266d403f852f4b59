"""Each change of keys replaces the device. The process rarely collects old garbage."""

import gc
import os
import sys
from types import SimpleNamespace

from weave_runtime.filesystem import memory_files
from weave_sleeve.ciphers import LibraryCiphers
from weave_sleeve.packet_loops import PacketLoops
from weave_sleeve.process import start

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


def test_memory_of_a_device_is_freed_when_it_is_gone():
    """Each tuple from a generator ends in a free list, which only a full collection empties."""

    def run():
        for number in range(10_000):
            tuple(each for each in range(1 + number % 5))

    running = {}
    gc.collect()
    gc.disable()
    try:
        before = sys.getallocatedblocks()
        start(running, "device", SimpleNamespace(run=run))
        for each in running.copy().values():
            each.thread.join()
        assert sys.getallocatedblocks() - before < 1000
    finally:
        gc.enable()
