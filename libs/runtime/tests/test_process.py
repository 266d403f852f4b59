"""A process from its start to its exit status. Each test runs a process."""

from __future__ import annotations

import asyncio
import resource
import signal

import pytest

from libs.runtime.tests.toy_service import WAITING, end_of, start, told


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_signal_stops_gracefully(number: signal.Signals) -> None:
    process = await start(WAITING)
    await told(process)

    process.send_signal(number)

    assert await told(process) == "cleaned up"
    status, err = await end_of(process)
    assert status == 0
    assert f"stopping signal={number.name}" in err


async def test_service_can_open_as_many_files_as_the_host_allows() -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[0] // 2, limits[1]))
    try:
        process = await start(
            """
            import resource
            async def main(config, supervisor):
                tell(resource.getrlimit(resource.RLIMIT_NOFILE))
            """
        )
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    assert await told(process) == str((limits[1], limits[1]))
    assert (await end_of(process))[0] == 0


async def test_garbage_collector_skips_the_modules() -> None:
    process = await start(
        """
        import gc
        async def main(config, supervisor):
            tell(any(each is Path.exists for each in gc.get_objects()))
        """
    )

    assert await told(process) == "False"
    assert (await end_of(process))[0] == 0


async def test_crash_leaves_no_keys_behind() -> None:
    """With the limit 0, Linux still gives a core dump to the program in `core_pattern`. It does not
    with 1, which is also too small for a file."""
    process = await start(WAITING)
    await told(process)

    assert resource.prlimit(process.pid, resource.RLIMIT_CORE)[0] == 1

    process.terminate()
    assert await told(process) == "cleaned up"
    assert (await end_of(process))[0] == 0


async def test_second_signal_ends_at_once() -> None:
    process = await start("""
        async def main(options, supervisor):
            tell("ready")
            await supervisor.stopped()
            tell("stopping")
            await asyncio.Event().wait()
    """)
    await told(process)
    process.terminate()
    await told(process)

    process.terminate()

    assert (await end_of(process))[0] == 128 + signal.SIGTERM


async def test_stop_that_takes_too_long_is_cut_off() -> None:
    main = """
        async def main(options, supervisor):
            tell("ready")
            await supervisor.stopped()
            try:
                await asyncio.Event().wait()
            finally:
                tell("cancelled")
    """
    process = await start(main, grace_s=0.05)
    await told(process)

    process.terminate()

    assert await told(process) == "cancelled"
    status, err = await end_of(process)
    assert status == 1
    assert "stopping failed: not done within 0.05 s" in err


async def test_signal_ends_a_start_that_waits_for_something() -> None:
    main = """
        async def main(options, supervisor):
            try:
                tell("waiting")
                await asyncio.Event().wait()
            finally:
                tell("cleaned up")
    """
    process = await start(main, grace_s=1000)
    await told(process)

    process.terminate()

    assert await told(process) == "cleaned up"
    status, err = await end_of(process)
    assert status == 0
    assert "Traceback" not in err


async def test_hanging_event_loop_is_cut_off_and_shown() -> None:
    main = """
        process._LAST_RESORT_S = 0.05

        async def main(options, supervisor):
            tell("ready")
            await supervisor.stopped()
            time.sleep(60)
    """
    process = await start(main, grace_s=0.05)
    await told(process)

    process.terminate()

    status, err = await end_of(process)
    assert status == 1
    assert "Timeout (0:00:00.100000)!" in err
    assert " in main\n" in err


async def test_dying_background_task_stops_the_service() -> None:
    process = await start("""
        async def work():
            raise RuntimeError("broken")

        async def main(options, supervisor):
            supervisor.start("reconcile", work())
            await supervisor.stopped()
            tell("cleaned up")
    """)

    assert await told(process) == "cleaned up"
    status, err = await end_of(process)
    assert status == 1
    assert "background task reconcile failed: broken" in err
    assert "RuntimeError: broken" in err


async def test_finished_background_task_is_not_a_failure() -> None:
    process = await start("""
        async def main(options, supervisor):
            done = asyncio.Event()

            async def work():
                tell("worked")
                done.set()

            supervisor.start("once", work())
            await done.wait()
    """)

    assert await told(process) == "worked"
    assert (await end_of(process))[0] == 0


async def test_no_background_task_outlives_the_service() -> None:
    process = await start("""
        async def main(options, supervisor):
            begun = asyncio.Event()

            async def work():
                begun.set()
                try:
                    await asyncio.Event().wait()
                finally:
                    await asyncio.sleep(0)
                    tell("work ended")

            supervisor.start("work", work())
            await begun.wait()
    """)

    assert await told(process) == "work ended"
    assert (await end_of(process))[0] == 0


@pytest.mark.slow
async def test_absent_collector_does_not_delay_the_stop() -> None:
    main = """
        import logging
        from weave_runtime.observability import telemetry

        async def main(options, supervisor):
            with telemetry.tracer("toy").span("work"):
                logging.warning("spoken")
                tell(telemetry.traceparent()[:3])
    """
    process = await start(
        main,
        "--otlp-endpoint=http://127.0.0.1:1",
        "--otlp-signals=traces,metrics,logs",
        "--http-addr=127.0.0.1:1",
        grace_s=0,
    )

    assert await told(process) == "00-"
    async with asyncio.timeout(10):
        assert (await end_of(process))[0] == 0


async def test_work_whose_channel_is_closed_while_stopping_is_not_a_failure() -> None:
    main = """
        async def main(options, supervisor):
            closed = asyncio.Event()
            async def follow():
                await closed.wait()
                raise RuntimeError("Channel is closed.")
            supervisor.start("watch", follow())
            tell("ready")
            await supervisor.stopped()
            closed.set()
            for _ in range(10):
                await asyncio.sleep(0)
    """
    process = await start(main)
    await told(process)

    process.terminate()
    _, said = await process.communicate()

    assert process.returncode == 0
    assert b"ended while stopping task=watch" in said
    assert b"Traceback" not in said
