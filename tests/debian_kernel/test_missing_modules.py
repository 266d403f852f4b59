"""On a kernel without one of its modules, the services name the option."""

import asyncio
import contextlib
import os
import subprocess
from pathlib import Path

import pytest

from tests.kernel.namespaces import netns
from tests.kernel.process.running import facts, root
from tests.kernel.router_process import RouterProcess
from tests.kernel.stand_ins import serving
from tests.waiting import wait_until
from weave.router.v1.router_pb2 import GetStatusRequest
from weave_cni_shim.host import portmap_modules
from weave_npc.kernel.table import PolicyTable
from weave_router import kernel_check

# Fixtures.
__all__ = ["facts", "root"]

pytestmark = [pytest.mark.kernel_wireguard, pytest.mark.timeout(600)]

LOG = "NFT_LOG with CONFIG_NETFILTER_NETLINK_LOG"
OF_POLICIES = {
    "nfnetlink": "NF_TABLES",
    "nf_tables": "NF_TABLES",
    "nft_ct": "NFT_CT",
    "nft_fib_inet": "NFT_FIB_INET",
    "nft_limit": "NFT_LIMIT",
    "nft_log": LOG,
    "nfnetlink_log": LOG,
    "nft_reject_inet": "NFT_REJECT_INET",
    # Later kernels have it inside nf_tables.
    **({"nft_objref": "NFT_OBJREF"} if os.uname().release.startswith("6.1.") else {}),
}
OPTIONS = OF_POLICIES | {
    "bridge": "BRIDGE",
    "veth": "VETH",
    "vxlan": "VXLAN",
    "nft_masq": "NFT_MASQ",
    "nft_chain_nat": "NFT_NAT",
}


def unload(module):
    """Also those that use it. Yields their names."""
    folder = Path("/sys/module", module)
    if folder.exists():
        for holder in list(folder.glob("holders/*")):
            yield from unload(holder.name)
        # The kernel removes the namespace of the last test in the background.
        wait_until(lambda: (folder / "refcnt").read_text() == "0\n")
        subprocess.run(["rmmod", module], check=True)
        yield module


@contextlib.contextmanager
def without(*modules):
    assert "-cloud-" in os.uname().release
    assert Path("/run/command").exists(), "only scripts/run-on-debian-kernel may lose modules"
    ban = Path("/run/modprobe.d/withheld.conf")
    ban.parent.mkdir(exist_ok=True)
    ban.write_text("".join(f"install {module} /bin/false\n" for module in modules))
    unloaded = list(modules[:1])
    try:
        for module in modules:
            unloaded += unload(module)
        yield
    finally:
        ban.unlink()
        subprocess.run(["modprobe", "-a", *unloaded], check=True)


@contextlib.asynccontextmanager
async def started(root, facts):
    with netns("node") as node:
        node.run("ip", "link", "add", "eth0", "up", "type", "dummy")
        node.run("ip", "addr", "add", "10.99.0.1/24", "dev", "eth0")
        router = RouterProcess(node, root)
        router.prepare()
        async with serving(facts, router.run_dir), router.stub() as stub:
            for name in ("gossip", "ipam"):
                (router.run_dir / name).chmod(0o755)
                (router.run_dir / name / "api.sock").chmod(0o666)
            router.start()
            try:
                yield router, stub
            finally:
                router.kill()
                print(router.log)


async def settled(stub):
    while True:
        status = await stub.GetStatus(GetStatusRequest(), wait_for_ready=True, timeout=120)
        if status.ready or "kernel" in status.reason:
            return status
        await asyncio.sleep(1)


def write_policies():
    with contextlib.closing(PolicyTable()) as table:
        assert not table.base_is_right()
        table.ensure()


@pytest.mark.parametrize("module", OPTIONS)
def test_check_names_the_option_and_a_way_out(module, capsys):
    with without(module):
        status = kernel_check.main([])

    said = capsys.readouterr().err
    assert status == 1
    assert f"which lacks CONFIG_{OPTIONS[module]}" in said
    assert "colima start" in said


@pytest.mark.parametrize("module", OF_POLICIES)
def test_npc_names_the_option(module):
    named = rf"need a kernel with [^(]*\(CONFIG_{OPTIONS[module]}\)"
    with without(module), netns("node") as node, pytest.raises(OSError, match=named):
        node.call(write_policies)


@pytest.mark.parametrize("module", ["veth", "vxlan", "nft_fib_inet"])
async def test_router_is_not_ready_until_the_module_is_there(module, root, facts):
    async with contextlib.AsyncExitStack() as stack:
        with without(module):
            router, stub = await stack.enter_async_context(started(root, facts))
            status = await settled(stub)

        assert not status.ready
        assert status.reason.startswith(f"the kernel lacks CONFIG_{OPTIONS[module]}: ")
        await router.ready(stub)


async def test_router_warns_if_it_cannot_end_connections(root, facts):
    with without("nf_conntrack_netlink"):
        async with started(root, facts) as (_, stub):
            status = await settled(stub)

    assert status.ready
    assert "CONFIG_NF_CT_NETLINK" in str(status.problems)


@pytest.mark.parametrize("module", ["nf_tables", "nfnetlink"])
async def test_router_ends_with_the_cause_without_nftables(module, root, facts):
    with without(module):
        async with started(root, facts) as (router, _):
            await asyncio.to_thread(router.process.wait, 120)

    assert "cannot continue: the kernel lacks CONFIG_NF_TABLES: " in router.log
    assert "Traceback" not in router.log


@pytest.mark.parametrize("module", ["nft_compat", "xt_comment", "xt_multiport", "xt_nat"])
def test_portmap_is_left_out_only_without_a_module_and_without_its_rules(module):
    with netns("node") as node:
        assert not node.call(portmap_modules.are_missing)
        with without(module):
            assert node.call(portmap_modules.are_missing)

            node.run("nft", "add table ip6 cni_hostport")

            assert not node.call(portmap_modules.are_missing)
