"""Creates the parts of one peer's mesh and connects them."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from weave_gossip.core.broadcast.exchange import Exchange
from weave_gossip.core.broadcast.unicast import Unicasts
from weave_gossip.core.clock import Clock
from weave_gossip.core.facts import PayloadCodec
from weave_gossip.core.keys.keyring import Keyring
from weave_gossip.core.keys.signatures import Signer
from weave_gossip.core.links.collision import Collision
from weave_gossip.core.links.dialler import Dialler
from weave_gossip.core.links.keepalive import Keepalive
from weave_gossip.core.links.parts import Links
from weave_gossip.core.links.sender import Sender
from weave_gossip.core.links.table import LinkTable
from weave_gossip.core.membership.view import Membership
from weave_gossip.core.options import MeshOptions, StartState
from weave_gossip.core.peering.connector import Connector
from weave_gossip.core.peering.expiry import Expiry
from weave_gossip.core.peering.greeter import Greeter
from weave_gossip.core.peering.overlay import Overlay
from weave_gossip.core.publishing.own_links import OwnLinks
from weave_gossip.core.publishing.publisher import Publisher


@dataclass(frozen=True, slots=True, eq=False)
class Parts:
    """The parts in the order of their creation: each knows only parts above it."""

    options: MeshOptions
    clock: Clock
    outbox: Sender
    membership: Membership
    links: Links
    keyring: Keyring
    exchange: Exchange
    publisher: Publisher
    own_links: OwnLinks
    greeter: Greeter
    connector: Connector
    unicasts: Unicasts
    expiry: Expiry


def assemble(
    start: StartState,
    codec: PayloadCodec,
    options: MeshOptions,
    rng: Random,
    now: float,
    signer: Signer,
) -> Parts:
    """Creates the parts. The arguments are those of `Mesh`."""
    outbox = Sender(now)
    table = LinkTable()
    membership = Membership(start.name, codec, outbox)
    dialler = Dialler(rng, start.targets, now)
    links = Links(
        table=table,
        keepalive=Keepalive(options, table, membership.replica, outbox, rng),
        dialler=dialler,
        collision=Collision(outbox, dialler),
    )
    keyring = Keyring(start.name, signer, table, membership, outbox)
    exchange = Exchange(start.name, membership, keyring, table, outbox)
    publisher = Publisher(start, membership, keyring, exchange, links.collision, outbox)
    own_links = OwnLinks(publisher, membership, table, outbox, signer.key)
    overlay = Overlay(options, rng, table, dialler, membership, now)
    greeter = Greeter(options, links, membership, publisher, keyring, overlay)
    return Parts(
        options=options,
        clock=Clock(now),
        outbox=outbox,
        membership=membership,
        links=links,
        keyring=keyring,
        exchange=exchange,
        publisher=publisher,
        own_links=own_links,
        greeter=greeter,
        connector=Connector(greeter, links, keyring, own_links, overlay, outbox),
        unicasts=Unicasts(membership, table, exchange, keyring, outbox),
        expiry=Expiry(membership, table, publisher, overlay, now),
    )
