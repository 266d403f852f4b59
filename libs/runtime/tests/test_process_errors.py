"""What a process writes and returns when it fails, and what it imports."""

from __future__ import annotations

from pathlib import Path

from libs.runtime.tests.toy_service import WAITING, end_of, start, told


async def test_expected_failure_is_one_line() -> None:
    process = await start("""
        async def main(options, supervisor):
            raise Conflict("socket /x is in use by another process")
    """)

    status, err = await end_of(process)

    assert status == 1
    _version, _options, line = err.splitlines()
    assert line.startswith("FATA: ")
    assert line.endswith("cannot continue: socket /x is in use by another process")


async def test_mistaken_option_is_one_line_and_status_2() -> None:
    status, err = await end_of(await start(WAITING, "--log-level=loud"))

    assert status == 2
    assert err == (
        'weave-toy: option log-level: flag --log-level is "loud": '
        "expected one of debug, info, warning, error\n"
    )


async def test_options_are_logged_without_secrets() -> None:
    process = await start(WAITING, "--log-format=json", WEAVE_PASSWORD="s3cret")
    await told(process)
    process.terminate()

    _, err = await end_of(process)

    assert "Command line options: map[log-format:json password:<redacted>]" in err
    assert "s3cret" not in err


async def test_optional_libraries_are_not_imported() -> None:
    """Optional libraries need memory, so they are imported only when they are configured."""
    process = await start("""
        import weave_runtime.rpc.client, weave_runtime.network.http, weave_runtime.rpc.server
        import weave_runtime.rpc.watch, weave_runtime.store
        optional = {"opentelemetry", "prometheus_client", "redis", "sqlite3"}

        async def main(options, supervisor):
            tell(sorted(optional & {name.partition(".")[0] for name in sys.modules}))
    """)

    assert await told(process) == "[]"
    assert (await end_of(process))[0] == 0


async def test_server_does_not_import_reflection_before_a_call(tmp_path: Path) -> None:
    """Each service would need 0.7 MB more."""
    process = await start(f"""
        from pathlib import Path

        from weave_runtime.rpc.server import Server

        async def main(options, supervisor):
            async with Server(Path("{tmp_path}/api.sock"), ready=str):
                tell("grpc_reflection.v1alpha.reflection" in sys.modules)
    """)

    assert await told(process) == "False"
    assert (await end_of(process))[0] == 0


async def test_lost_error_of_a_callback_is_logged() -> None:
    process = await start("""
        async def main(options, supervisor):
            done = asyncio.Event()

            def callback():
                done.set()
                raise RuntimeError("lost")

            asyncio.get_running_loop().call_soon(callback)
            await done.wait()
    """)

    status, err = await end_of(process)

    assert status == 0
    assert "RuntimeError: lost" in err
