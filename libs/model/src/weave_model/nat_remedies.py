"""What to do about a path that fails at NAT. The status and `weave why` give the same advice."""

ENCRYPT = (
    "Set encryption=on. If there is no NAT, give each node the underlay address from which its "
    "packets come"
)
ADD_RELAY = (
    "Keep a node running that both reach on UDP 6785 and 6786, or forward these ports to one of "
    "the two and give its Node an ExternalIP"
)
OPEN_PORTS = (
    "Open UDP 6785 and 6786 at the node with a public address or an ExternalIP, and let the "
    "gateway of the other node send there"
)
