"""Tools for asyncio tasks: retries, waits, periods and cancellation."""
