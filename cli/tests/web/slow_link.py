"""A proxy that behaves like a port-forward through a slow API server."""

import asyncio
import contextlib
from collections import Counter


@contextlib.asynccontextmanager
async def slow_link(port, delay_s=0.0, is_lossy=False):
    """Yields its port. A request arrives `delay_s` after its connection.

    `is_lossy`: except for the page itself, the first answer for each path is lost, and the second
    ends early.
    """
    asked, tasks = Counter(), set()

    async def relay(reader, writer):
        tasks.add(asyncio.current_task())
        with (
            contextlib.closing(writer),
            contextlib.suppress(OSError, EOFError, asyncio.CancelledError),
        ):
            answers, requests = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(requests):
                head = await reader.readuntil(b"\r\n\r\n")
                await asyncio.sleep(delay_s)
                requests.write(head)
                answer, path = await answers.read(), head.split()[1]
                asked[path] += is_lossy and not path.endswith(b"/")
                writer.write({1: b"", 2: answer[:-1]}.get(asked[path], answer))

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks)
