"""The answers of a fake node."""

from __future__ import annotations

from typing import Any

from weave.cni.v1 import cni_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2

N1, N2, N3 = "1a:2b:3c:4d:5e:01", "1a:2b:3c:4d:5e:02", "1a:2b:3c:4d:5e:03"


UNIVERSE = "10.32.0.0/12"


CONTAINER = "c0ffee" * 10


BLOCKED = "TCP shop/web (10.32.0.2) -> shop/db (10.32.0.3) port 5432"


def key(container_id: str, interface: str = "eth0") -> types_pb2.AttachmentKey:
    return types_pb2.AttachmentKey(network="weave", container_id=container_id, interface=interface)


def gossip_status() -> gossip_pb2.GetStatusResponse:
    """Three peers. One link is established, and the others failed, are retried or pending."""
    status = gossip_pb2.GetStatusResponse
    link = status.PeerLinks.Link
    return status(
        version="0.1.0",
        name=N1,
        nickname="n1",
        min_protocol=1,
        max_protocol=1,
        discovery=True,
        port=6783,
        targets=["10.99.0.2", "10.99.0.3"],
        connections=[
            gossip_pb2.Connection(
                address="10.99.0.2:6783",
                outbound=True,
                state=gossip_pb2.CONNECTION_STATE_ESTABLISHED,
                peer=N2,
                nickname="n2",
                rtt_s=0.0012,
                last_error="nothing received for 8 s",
            ),
            gossip_pb2.Connection(
                address="10.99.0.3:6783",
                outbound=True,
                state=gossip_pb2.CONNECTION_STATE_FAILED,
                last_error="no answer within 5 s",
                next_try_unix_s=1709611869,
            ),
            gossip_pb2.Connection(
                address="10.99.0.7:6783",
                outbound=True,
                state=gossip_pb2.CONNECTION_STATE_RETRYING,
                last_error="wrong secret",
            ),
            gossip_pb2.Connection(
                address="10.99.0.4:6783",
                outbound=True,
                state=gossip_pb2.CONNECTION_STATE_FAILED,
                last_error="cannot connect to ourself",
                next_try_unix_s=-1,
            ),
            gossip_pb2.Connection(
                address="10.99.0.5:40123",
                state=gossip_pb2.CONNECTION_STATE_CONNECTING,
            ),
            gossip_pb2.Connection(
                address="10.99.0.6:40124",
                state=gossip_pb2.CONNECTION_STATE_FAILED,
                last_error="wrong secret",
            ),
        ],
        peers=[
            status.PeerLinks(
                name=N1,
                nickname="n1",
                reachable=True,
                incarnation=3,
                software_version="0.1.0",
                links=[
                    link(
                        address="10.99.0.2:6783",
                        peer=N2,
                        nickname="n2",
                        outbound=True,
                        established=True,
                    )
                ],
                underlay_addresses=["10.99.0.1"],
            ),
            status.PeerLinks(
                name=N2,
                nickname="n2",
                reachable=True,
                software_version="0.2.0",
                links=[
                    link(address="10.99.0.1:51234", peer=N1, nickname="n1", established=True),
                    link(address="10.99.0.3:6783", peer=N3, nickname="n3", outbound=True),
                ],
            ),
            status.PeerLinks(name=N3, nickname="n3"),
        ],
        incarnation=3,
        documents=7,
        connection_limit=30,
    )


def ipam_status() -> ipam_pb2.GetStatusResponse:
    """A ring of three peers, one of them unreachable."""
    status = ipam_pb2.GetStatusResponse
    share = status.Share
    family = status.Family(
        family=4,
        universe=UNIVERSE,
        default_subnet=UNIVERSE,
        status="ready",
        ready=True,
        shares=[
            share(peer=N3, nickname="n3", addresses="262144", fraction=0.25),
            share(peer=N2, nickname="n2", addresses="262144", fraction=0.25, reachable=True),
            share(
                peer=N1,
                nickname="n1",
                addresses="524288",
                fraction=0.5,
                reachable=True,
                self=True,
            ),
        ],
        ring=ipam_pb2.RingView(
            family=4,
            universe=UNIVERSE,
            blocks=[
                ipam_pb2.OwnedBlock(prefix="10.32.0.0/13", owner=N1),
                ipam_pb2.OwnedBlock(prefix="10.40.0.0/14", owner=N2),
                ipam_pb2.OwnedBlock(prefix="10.44.0.0/14", owner=N3),
            ],
        ),
        active=3,
        quarantined=1,
        free="524284",
    )
    return status(name=N1, families=[family], ready=True, store="sqlite")


def router_status() -> router_pb2.GetStatusResponse:
    """One working path, and one that is down."""
    path = router_pb2.GetStatusResponse.Path
    return router_pb2.GetStatusResponse(
        ready=True,
        overlay_addresses=["10.32.0.1/32"],
        exposed=True,
        mtu=1450,
        paths=[
            path(
                peer=N2,
                kind=router_pb2.PATH_KIND_VXLAN,
                transport=router_pb2.TRANSPORT_VXLAN,
                underlay_address="10.99.0.2",
                mtu=1450,
                rtt_s=0.00043,
                loss_percent=2,
                udp_port=6784,
                state=router_pb2.PATH_STATE_ESTABLISHED,
            ),
            path(
                peer=N3,
                kind=router_pb2.PATH_KIND_VXLAN,
                transport=router_pb2.TRANSPORT_VXLAN,
                last_error="no answer through the tunnel",
                cause=router_pb2.PATH_CAUSE_NO_ANSWER,
                state=router_pb2.PATH_STATE_FAILED,
            ),
        ],
        attachments=2,
        repairs=1,
        problems=[
            router_pb2.GetStatusResponse.Problem(
                kind="route-overlap", text="route 10.40.0.0/16 on br-x overlaps 10.32.0.0/12"
            )
        ],
        problem_list=[
            types_pb2.Problem(
                service="router",
                kind="route-overlap",
                severity=types_pb2.SEVERITY_WARNING,
                cause="route 10.40.0.0/16 on br-x overlaps 10.32.0.0/12",
                remedy="Remove that route",
            )
        ],
    )


def cni_status() -> cni_pb2.GetStatusResponse:
    return cni_pb2.GetStatusResponse(
        ready=True,
        conflist="/etc/cni/net.d/10-weave.conflist",
        executable="/opt/cni/bin/weave-net",
        cni_versions=["0.4.0", "1.0.0", "1.1.0"],
        adds=2,
    )


def explained() -> npc_pb2.ExplainResponse:
    """A connection that a policy denies."""
    direction = npc_pb2.ExplainResponse.Direction(
        name="ingress",
        text="ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it",
        nearest="rule 1 of NetworkPolicy shop/db: it allows TCP 80",
        denial=npc_pb2.DENIAL_NO_RULE,
    )
    return npc_pb2.ExplainResponse(connection=BLOCKED, directions=[direction])


def dry_run() -> npc_pb2.DryRunResponse:
    """A new policy that isolates a database."""
    answer = npc_pb2.DryRunResponse
    after = ["ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"]
    return answer(
        changes=[
            answer.Change(
                policy="NetworkPolicy shop/db", kind=answer.Change.KIND_NEW, namespace="shop"
            )
        ],
        policies=["NetworkPolicy shop/db: new"],
        notes=["document 1: Service is not a policy and is left out"],
        differences=[
            answer.Difference(
                sources="shop/web",
                destinations="shop/db",
                traffic="all but TCP 80",
                before=["ingress allowed: no policy decides"],
                after=after,
            )
        ],
        differences_left_out=3,
        denied_pairs=5,
        node="n1",
        connections=[answer.Connections(text=BLOCKED, count=2, after=after)],
    )


def flow(state: npc_pb2.FlowState.ValueType, **others: Any) -> npc_pb2.Flow:
    """Two connections through a Service."""
    end = npc_pb2.Flow.End
    return npc_pb2.Flow(
        state=state,
        connections=2,
        direction="egress",
        protocol="TCP",
        source=end(name="shop/web", address="10.32.0.2"),
        destination=end(name="shop/db", address="10.32.0.3", port=5432),
        service=end(address="10.96.0.10", port=80),
        reasons=["egress allowed by rule 1 of NetworkPolicy shop/web"],
        **others,
    )


def record() -> npc_pb2.Record:
    """An hour in which shop/web has called shop/db."""
    made = npc_pb2.Record(node="n1", since_unix_s=3600, until_unix_s=7200, namespaces=["shop"])
    for name in ("web", "db"):
        made.parties.add(
            kind="pod", namespace="shop", name=name, controller="Deployment", labels={"app": name}
        )
    made.edges.add(
        destination=1, direction="local", protocol="TCP", port=5432, answered=41, last_unix_s=7000
    )
    return made
