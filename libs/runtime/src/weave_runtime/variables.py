"""Finds WEAVE_ variables that nothing reads. Services share an environment, so each knows all."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

PREFIX = "WEAVE_"
# tests/contract/test_variables.py compares these with the source.
_NAMES = """
ADD_TIMEOUT ARGV0 BASE_PORT BIN_DIR CHAIN CLUSTER_ID CNI_HTTP_ADDR CNI_PLUGIN_DIR CNI_SOCKET_PATH
CNI_STATE_DIR COLLECT_INTERVAL CONF_DIR COORDINATION DEBUG DIRECT DNS DNS_DOMAIN DOCKER DRIFT
ENCRYPTION EXCLUSIVE EXECUTABLE EXEC_SOCKET EXPOSE_IP FAST_PATH FAST_PATH_DELAY FIRST_RANGE
GATEWAY_PODS GOSSIP_HTTP_ADDR GOSSIP_SOCKET GOSSIP_SOCKET_PATH GOSSIP_STATE_DIR HOLD_FILE HOST
HOST_HTTP_ADDR HOST_SOCKET_PATH HOST_STATE_DIR HTTP_ADDR IPAM_HTTP_ADDR IPAM_SOCKET_PATH
IPAM_STATE_DIR KUBE_API_SERVER KUBE_DAEMON_SET KUBE_NAMESPACE KUBE_NODE KUBE_STARTUP_TAINT
KUBE_TRUSTED_SUBNETS LAB LOG_FORMAT LOG_LEVEL MESH_PORT METRICS_ADDR METRICS_OF MIGRATION_FROM MTU
MULTICAST NAME NETNS NICKNAME NODE_UID NON_MASQUERADE_CIDRS NO_BRIDGED_FASTDP NO_DISCOVERY
NO_FASTDP NPC_HTTP_ADDR NPC_SOCKET_PATH NPC_STATE_DIR OTLP_SIGNALS PASSWORD PASSWORD_OPTIONAL
PASSWORD_PREVIOUS PLUGIN_DIR POD_SOURCE PORT PROC_SYS PROGRAMS QUARANTINE RANGE_FROM_CLUSTER
REMOTE_ADDR REMOTE_ADMINISTRATORS REMOTE_CERTIFICATES REMOTE_HTTP_ADDR REMOTE_SOCKET_PATH
REMOTE_STATE_DIR RESERVE_MTU RESUME RESYNC_INTERVAL ROUTER_METRICS_ADDR ROUTER_SOCKET
ROUTER_SOCKET_PATH ROUTER_STATE_DIR RUN_DIR SIDECAR_HTTP_ADDR SLEEVE_SOCKET SOCKET_GROUP
SOCKET_PATH STAGING STATE_DIR STATUS_ADDR STATUS_HTTP_ADDR STORE_URL STRICT_NODE_EGRESS
TRUSTED_SUBNETS TURNED_OFF UNDERLAY_ADDRESS UNINSTALL_JOB UNKNOWN_PODS VERIFY_INTERVAL
"""


def known() -> list[str]:
    """Without the prefix."""
    return _NAMES.split()


def warnings(environ: Mapping[str, str]) -> Iterator[str]:
    """One line for each unknown name. Its value may be a secret, and is left out."""
    # The kubelet sets variables for each Service of the namespace.
    services = [name.removesuffix("SERVICE_HOST") for name in environ if "_SERVICE_HOST" in name]
    links = tuple(service + rest for service in services for rest in ("SERVICE_", "PORT"))
    for name in sorted(environ):
        short = name.removeprefix(PREFIX)
        if short != name and short not in known() and not name.startswith(links):
            yield f"{name!a} has no effect: no service knows this variable{_hint(short)}"


def _hint(short: str) -> str:
    import difflib

    if short == "PASSWORD_FILE":
        return "; use the flag --password-file, or WEAVE_PASSWORD"
    similar = difflib.get_close_matches(short, known(), n=1, cutoff=0.8)
    return f"; is {PREFIX}{similar[0]} meant?" if similar else ""
