"""Faults of Services and host ports. The rules are like those of kube-proxy."""

from __future__ import annotations

from tests.lab.faults.fault import Fault
from tests.lab.faults.scene import PORT, Scene

SERVICE, SERVICE_PORT = "10.96.0.10", 80


def serve(scene: Scene, address: str, port: int = PORT) -> None:
    """A Service with one endpoint."""
    scene.words, scene.port = (scene.words[0], SERVICE), SERVICE_PORT
    _lead(scene, f"ip daddr {SERVICE} tcp dport {SERVICE_PORT}", address, port)


def serve_each(scene: Scene, endpoints: dict[str, str], others: str) -> None:
    """A Service that has an endpoint of its own for some clients."""
    scene.words, scene.port = (scene.words[0], SERVICE), SERVICE_PORT
    match = f"ip daddr {SERVICE} {scene.protocol.lower()} dport {SERVICE_PORT}"
    leads = [f"{match} ip saddr {c} dnat to {e}:{PORT}" for c, e in endpoints.items()]
    rules = "; ".join([*leads, f"{match} dnat to {others}:{PORT}"])
    nat = "type nat hook prerouting priority dstnat"
    _load(scene, f"chain services {{ {nat}; {rules}; }} ;")


def open_host_port(scene: Scene, address: str) -> None:
    """A port of the node that leads to a pod."""
    scene.words = (scene.words[0], scene.near.exec(["hostname", "-I"]).stdout.split()[0])
    _lead(scene, f"fib daddr type local tcp dport {PORT}", address)


def _lead(scene: Scene, match: str, address: str, port: int = PORT) -> None:
    nat = "type nat hook prerouting priority dstnat;"
    rules = (
        f"chain endpoint {{ meta l4proto tcp dnat to {address}:{port}; }} ;"
        f" chain services {{ {nat} {match} goto endpoint; }} ;"
    )
    _load(scene, rules)


def _load(scene: Scene, rules: str) -> None:
    undo = "nft delete table ip kube-proxy"
    scene.run(scene.near, f"nft 'table ip kube-proxy {{ {rules} }}'", undo=undo)


def _silent(scene: Scene) -> None:
    scene.silence()
    serve(scene, scene.target.address)


def _wrong_target_port(scene: Scene) -> None:
    serve(scene, scene.target.address, 8081)


def _without_endpoint(scene: Scene) -> None:
    scene.words, scene.port = (scene.words[0], SERVICE), SERVICE_PORT
    hook = "type filter hook forward priority 0;"
    refusing = f"chain filter {{ {hook} ip daddr {SERVICE} goto reject-chain; }} ;"
    _load(scene, f"chain reject-chain {{ reject; }} ; {refusing}")


def _outdated(scene: Scene) -> None:
    """The pod is gone, and its address is still an endpoint."""
    own = scene.target.address.rpartition(".")[0]
    serve(scene, f"{own}.250")


def _taken(scene: Scene) -> None:
    """Another pod has the host port already."""
    open_host_port(scene, scene.source.address)


def _unrouted(scene: Scene) -> None:
    serve(scene, scene.target.address)
    scene.run(scene.source, f"ip route add prohibit {SERVICE}")


FAULTS = [
    Fault("nothing listens behind a Service", _silent, f"nothing listens on TCP {PORT}"),
    Fault("Service with a wrong targetPort", _wrong_target_port, "nothing listens on TCP 8081"),
    Fault("Service without endpoints", _without_endpoint, f"no pod is behind TCP {SERVICE_PORT}"),
    Fault("Service leads to a deleted pod", _outdated, "no pod has the address"),
    Fault("host port taken", _taken, f"nothing listens on TCP {PORT} in default/web"),
    Fault("pod has no route to a Service", _unrouted, f"cannot send to {SERVICE}"),
]
