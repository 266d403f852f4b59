"""The CNI daemon of a node with fake services, connected like in the process."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path

from weave_cni_shim.addresses.delegations import Delegations
from weave_cni_shim.addresses.sources import AddressSources
from weave_cni_shim.attach.address_adds import AddressAdds
from weave_cni_shim.attach.attacher import Attacher
from weave_cni_shim.attach.collector import Collector
from weave_cni_shim.attach.lifecycle import Lifecycle
from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.install import Conflist
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.requests.verbs import Verbs
from weave_cni_shim.testing.services import FakeServices
from weave_runtime.filesystem.host_files import CONFLIST
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually


@dataclass
class Node(FakeServices):
    """All parts. `folder` has the spool and the conflist."""

    folder: Path
    timeout_s: float = 30.0

    def __post_init__(self) -> None:
        super().__post_init__()
        ipam, router, npc = self.ipam_client, self.router_client, self.npc_client
        self.spool = Spool(self.folder / "spool", retry_s=0.01, patience_s=0.5)
        self.attacher = Attacher(router, npc, timeout_s=self.timeout_s, postpone=self.spool.keep)
        self.delegations = Delegations(self.folder / "delegated")
        sources = AddressSources(ipam, self.delegations, self.folder / "bin")
        self.collector = Collector(self.attacher, ipam, router, sources)
        self.conflist = Conflist(self.folder / "net.d" / CONFLIST, render(mtu=0, chain=()))
        self.readiness = Readiness(
            Needs(
                [ipam.why_not_ready, router.why_not_ready, npc.why_not_ready],
                shortage=lambda: ipam.shortage,
            ),
            self.conflist,
            patience_s=0.0,
        )
        address_adds = AddressAdds(ipam, self.attacher.turns, postpone=self.spool.keep)
        self.verbs = Verbs(
            Lifecycle(self.attacher, address_adds, sources, self.spool, mtu=0),
            sources,
            self.collector,
            ipam,
            router,
            self.readiness,
        )

    async def become_ready(self) -> None:
        """Writes the conflist, as the process does at its start."""
        running = asyncio.create_task(self.readiness.run())
        await eventually(lambda: not self.readiness.last)
        await cancel_until_done(running)

    @property
    def is_empty(self) -> bool:
        """Whether no service holds anything."""
        return not (self.ipam.held or self.router.ports or self.npc.admitted)
