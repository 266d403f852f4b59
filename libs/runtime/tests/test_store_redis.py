"""Properties of only the Redis store: required durability, reconnection and passwords."""

from __future__ import annotations

import logging
import socket
import ssl
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import pytest

from weave_runtime.configuration.addresses import parse_redis_url
from weave_runtime.store import Store, StoreError, open_store
from weave_runtime.testing import RedisServer

NOWHERE = Path("/nowhere")


async def open_at(url: str, owner: str = "toy") -> Store:
    return await open_store(url, NOWHERE, owner=owner)


@pytest.mark.parametrize(
    ("setting", "value", "needed"),
    [
        ("appendonly", "no", "appendonly yes"),
        ("appendfsync", "everysec", "appendfsync always"),
        ("no-appendfsync-on-rewrite", "yes", "no-appendfsync-on-rewrite no"),
    ],
)
async def test_redis_that_could_lose_state_is_refused(
    redis_server: Any, setting: str, value: str, needed: str
) -> None:
    redis_server.configure(setting, value)

    with pytest.raises(StoreError, match=f"would lose state: set {needed} there"):
        await open_at(redis_server.url)


async def test_owners_do_not_see_each_other(redis_server: Any) -> None:
    first = await open_at(redis_server.url, "a")
    second = await open_at(redis_server.url, "b")
    async with first, second:
        await first.commit({"key": b"1"})

        assert await second.load() == {}
    assert redis_server.ask("keys", "*") == "weave:a:state"


async def test_store_continues_after_a_restart_of_redis(redis_server: Any) -> None:
    async with await open_at(redis_server.url) as store:
        await store.commit({"a": b"1"})
        redis_server.kill()
        redis_server.start()

        await store.commit({"b": b"2"})

        assert await store.load() == {"a": b"1", "b": b"2"}


async def test_absent_redis_is_an_error_for_callers_until_it_is_back(redis_server: Any) -> None:
    async with await open_at(redis_server.url) as store:
        redis_server.kill()
        with pytest.raises(StoreError, match="cannot be written"):
            await store.commit({"a": b"1"})
        with pytest.raises(StoreError, match="cannot be read"):
            await store.load()
        redis_server.start()

        await store.commit({"b": b"2"})

        assert await store.load() == {"b": b"2"}


async def test_absent_redis_is_named_at_the_start() -> None:
    with pytest.raises(StoreError, match=r"unix:///nowhere/redis.sock: "):
        await open_at("unix:///nowhere/redis.sock")


async def test_key_of_another_kind_is_refused(redis_server: Any) -> None:
    redis_server.ask("set", "weave:toy:state", "theirs")

    with pytest.raises(StoreError, match="WRONGTYPE"):
        await open_at(redis_server.url)

    assert redis_server.ask("get", "weave:toy:state") == "theirs"


async def test_url_of_another_kind_is_refused() -> None:
    with pytest.raises(StoreError, match="http://host is not a Redis URL"):
        await open_at("http://host")


async def test_password_is_used_and_shown_nowhere(
    redis_server: Any, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    redis_server.configure("requirepass", "s3cret")

    async with await open_at(redis_server.url.replace("unix://", "unix://:s3cret@")) as store:
        await store.commit({"a": b"1"})
    with pytest.raises(StoreError) as caught:
        await open_at(redis_server.url.replace("unix://", "unix://:wr0ng@"))

    assert "wr0ng" not in str(caught.value)
    assert "<redacted>" in str(caught.value)
    assert "s3cret" not in caplog.text + str(caught.value)


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
async def test_redis_that_evicts_any_key_is_refused(redis_server, policy):
    redis_server.configure("maxmemory-policy", policy)
    # Without a limit it evicts nothing.
    await (await open_at(redis_server.url)).close()
    redis_server.configure("maxmemory", "4mb")

    with pytest.raises(StoreError, match="set maxmemory-policy noeviction"):
        await open_at(redis_server.url)


async def test_lost_hash_is_written_again_as_a_whole(redis_server, caplog):
    async with await open_at(redis_server.url) as store:
        await store.commit({"a": b"1", "gone": b"1"})
    async with await open_at(redis_server.url) as store:
        await store.commit({"b": b"2"})
        redis_server.ask("del", "weave:toy:state")
        await store.commit({"c": b"3", "gone": None})

    async with await open_at(redis_server.url) as store:
        assert await store.load() == {"a": b"1", "b": b"2", "c": b"3"}
        assert store.found.version == 1
    assert "has lost" in caplog.text


def point(link, target):
    link.unlink(missing_ok=True)
    link.symlink_to(target)


async def test_store_follows_its_address_to_a_new_primary(redis_server):
    with tempfile.TemporaryDirectory() as folder, socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        address, second = Path(folder, "primary"), RedisServer(Path(folder))
        point(address, redis_server.url.removeprefix("unix://"))
        second.start()
        try:
            async with await open_at(f"unix://{address}") as store:
                await store.commit({"a": b"1"})
                redis_server.ask("replicaof", *map(str, silent.getsockname()))
                point(address, "redis.sock")
                await store.commit({"b": b"2"})

            assert second.ask("hget", "weave:toy:state", "b") == "2"
        finally:
            second.kill()


async def test_operator_vouches_for_a_redis_without_config(redis_server):
    redis_server.kill()
    redis_server.start(**{"rename-command CONFIG": "hidden"})

    with pytest.raises(StoreError, match="durable=yes"):
        await open_at(redis_server.url)
    async with await open_at(f"{redis_server.url}?durable=yes&db=1") as store:
        await store.commit({"a": b"1"})
    assert redis_server.ask("-n", "1", "hget", "weave:toy:state", "a") == "1"

    redis_server.ask("hidden", "set", "maxmemory", "4mb", "maxmemory-policy", "allkeys-lru")
    with pytest.raises(StoreError, match="noeviction"):
        await open_at(f"{redis_server.url}?durable=yes")


@pytest.fixture
def with_tls(redis_server, tmp_path, unused_tcp_port):
    """The URL of the Redis with TLS, and the certificate of its CA, which has no key usage."""
    key, certificate, authority = tmp_path / "key", tmp_path / "certificate", tmp_path / "ca"
    signed = f"-CA {authority} -CAkey {authority}.key -addext subjectAltName=IP:127.0.0.1"
    for options in (
        f"-subj /CN=ca -keyout {authority}.key -out {authority}",
        f"-subj /CN=redis -keyout {key} -out {certificate} {signed}",
    ):
        command = f"openssl req -x509 -newkey ed25519 -nodes {options}"
        subprocess.run(command.split(), check=True, capture_output=True)
    port = unused_tcp_port
    tls = {"port": port, "cert-file": certificate, "key-file": key, "auth-clients": "no"}
    redis_server.kill()
    redis_server.start(bind="127.0.0.1", **{f"tls-{name}": str(v) for name, v in tls.items()})
    return f"rediss://127.0.0.1:{port}", str(authority)


@pytest.mark.slow
async def test_tls_needs_a_known_authority_but_no_key_usage(with_tls, monkeypatch):
    def as_from_python_3_13(create=ssl.create_default_context):
        context = create()
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", as_from_python_3_13)
    url, certificate = with_tls
    with pytest.raises(StoreError, match="certificate verify failed"):
        await open_at(url)

    monkeypatch.setenv("SSL_CERT_FILE", certificate)
    async with await open_at(url) as store:
        await store.commit({"a": b"1"})
        assert await store.load() == {"a": b"1"}


def test_sentinel_is_refused_by_name():
    with pytest.raises(ValueError, match="Sentinel is not supported"):
        parse_redis_url("redis+sentinel://a:26379,b:26379/primary")
