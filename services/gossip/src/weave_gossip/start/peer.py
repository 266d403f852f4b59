"""What a run begins with: the state, the targets, facts about this peer, and the core."""

from __future__ import annotations

import asyncio
import logging
import os
import random
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.greeting import MAX_PROTOCOL, MIN_PROTOCOL
from weave_gossip.config import Config
from weave_gossip.core.facts import TCP_PATH_TLS, PeerFacts
from weave_gossip.core.mesh import Mesh
from weave_gossip.core.options import StartState
from weave_gossip.network.link.credentials import Credentials, make_credentials
from weave_gossip.network.link.tls import TlsContexts, make_contexts
from weave_gossip.service.settings import Settings
from weave_gossip.start import ignored
from weave_gossip.state.kernel_identity import name_in_kernel
from weave_gossip.state.machine import Machine, this_machine
from weave_gossip.state.signing import Ed25519Signer
from weave_gossip.state.stored import Loaded, load_state, targets_entry
from weave_model.target import Target, parse_target
from weave_model.version import VERSION
from weave_runtime.rpc.replication import NPC_AWAY
from weave_runtime.store import Store

if TYPE_CHECKING:
    from weave_gossip.kubernetes.cluster import Cluster

log = logging.getLogger(__name__)

INSTANCE_BYTES = 8


@dataclass(frozen=True, slots=True)
class Identity:
    """Who this peer is in this run. `credentials` and `contexts` have one entry for each secret."""

    loaded: Loaded
    settings: Settings
    credentials: list[Credentials]
    contexts: dict[bytes, TlsContexts]


async def load(
    config: Config, store: Store, cluster: Cluster | None, *, is_settled: bool
) -> Loaded:
    """Reads the name, the key and the documents. With `is_settled`, the kernel has no say."""
    return await load_state(
        store,
        config.name,
        None if is_settled else name_in_kernel(),
        machine_of_state(config),
        cluster.nodes() if cluster else {},
        now_s=int(time.time()),
    )


async def make_identity(config: Config, loaded: Loaded, port: int) -> Identity:
    """Derives the certificates from the secrets, and logs who this peer is."""
    settings = Settings(
        name=loaded.name,
        nickname=config.shown_nickname,
        port=port,
        version=VERSION,
        is_encrypted=config.is_protected,
        discovery=not config.no_discovery,
    )
    credentials = [
        await asyncio.to_thread(make_credentials, secret, config.cluster_id, str(loaded.name))
        for secret in config.password_set
    ]
    contexts = {each.key_id: make_contexts(each) for each in credentials}
    log_start(config, settings, loaded)
    if config.secret_warning:
        log.warning("%s", config.secret_warning)
    return Identity(loaded, settings, credentials, contexts)


async def settle_targets(config: Config, loaded: Loaded, store: Store) -> list[Target]:
    """Returns the addresses to dial, and stores them for a later start with `--resume`."""
    targets = choose_targets(config, loaded)
    if (kept := tuple(map(str, targets))) != loaded.targets:
        await store.commit(dict([targets_entry(kept)]))
    if not (config.no_discovery or config.kube_node):
        targets += [each for each in loaded.former_peers if each not in targets]
    return targets


def machine_of_state(config: Config) -> Machine | None:
    """The machine that the state belongs to. None for a shared store.

    State in a shared store cannot be copied with a disk. A machine that replaces another one under
    its nickname uses the state on purpose.
    """
    if config.store_url:
        return None
    return this_machine(config.kube_node, config.node_uid if config.kube_node else "")


def choose_targets(config: Config, loaded: Loaded) -> list[Target]:
    """The addresses to dial: those of the options, or with `--resume` those of the last run."""
    if config.resume:
        targets = [parse_target(text, config.port) for text in loaded.targets]
        what = "Restart/resume detected - using persisted peer list"
    else:
        targets = list(config.targets)
        what = "Launch detected - using supplied peer list"
    log.info("%s: [%s]", what, " ".join(map(str, targets)))
    return targets


def make_facts(
    config: Config,
    settings: Settings,
    underlay_addresses: tuple[bytes, ...],
    features: tuple[str, ...] = (),
) -> PeerFacts:
    """What this peer publishes about itself."""
    return PeerFacts(
        features=(TCP_PATH_TLS, NPC_AWAY, *features),
        nickname=settings.nickname,
        instance=os.urandom(INSTANCE_BYTES),
        listen_port=settings.port,
        node_uid=config.node_uid,
        universes=config.universes,
        underlay_addresses=underlay_addresses,
        min_protocol=MIN_PROTOCOL,
        max_protocol=MAX_PROTOCOL,
        software_version=settings.version,
    )


def make_mesh(
    config: Config, loaded: Loaded, facts: PeerFacts, targets: list[Target], signer: Ed25519Signer
) -> Mesh:
    """Creates the core."""
    rng = random.SystemRandom()
    return Mesh(
        StartState(
            name=loaded.name,
            incarnation=loaded.incarnation,
            facts=facts,
            documents=loaded.documents,
            targets=[str(target) for target in targets],
        ),
        codec=FactsCodec(),
        options=config.mesh_options,
        rng=random.Random(rng.getrandbits(64)),
        now=asyncio.get_running_loop().time(),
        signer=signer,
    )


def log_start(config: Config, settings: Settings, loaded: Loaded) -> None:
    """Logs the name of this peer, and what an operator should know about it."""
    for warning in ignored.warnings(os.environ):
        log.warning("%s", warning)
    if settings.is_encrypted:
        log.info(
            "Links between peers are encrypted. "
            "`weave status` shows whether packets of pods are, too."
        )
    elif not config.password:
        log.info("Communication between peers is unencrypted.")
    log.info("Our name is %s(%s)", settings.name, settings.nickname)
    if loaded.is_copied and loaded.former_name is not None:
        log.warning(
            "the state directory was copied from another machine, peer %s: "
            "starting as peer %s without its addresses",
            loaded.former_name,
            loaded.name,
        )
    elif loaded.former_name is not None:
        log.warning(
            "this peer had the name %s before: documents of that name stay until it is removed",
            loaded.former_name,
        )
