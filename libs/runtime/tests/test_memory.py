"""A service gives free memory back, and its garbage collector skips what it loaded at its start."""

from __future__ import annotations

import gc
import resource
import subprocess
import sys

from weave_runtime.lifecycle import memory


def test_settle_takes_all_objects_from_the_collector() -> None:
    loaded = [[number] for number in range(100)]
    memory.settle()

    assert gc.get_freeze_count() >= len(loaded)
    assert not any(each is loaded for each in gc.get_objects())


def test_free_pages_between_used_ones_are_given_back() -> None:
    code = """if True:
        import asyncio
        from weave_runtime.lifecycle import memory

        def pages():
            return int(open("/proc/self/statm").read().split()[1])

        async def main():
            blocks = [bytes([1]) * 50_000 for _ in range(1000)]
            del blocks[::2]
            before = pages()
            trimming = asyncio.create_task(memory.keep_trimmed(0))
            for _ in range(3):
                await asyncio.sleep(0)
            print(before - pages())

        asyncio.run(main())
    """

    pages = int(subprocess.check_output([sys.executable, "-c", code]))

    assert pages * resource.getpagesize() > 15_000_000
