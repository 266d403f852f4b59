"""Creates the parts that work on nftables, with their sockets."""

from __future__ import annotations

from weave_netlink.transactions import TransactionSocket
from weave_router.kernel.firewall.bindings import BindingSets
from weave_router.kernel.firewall.foreign import ForeignChains
from weave_router.kernel.firewall.gateway import Gateway
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.table import WeaveTable


class FirewallParts:
    """They work in the network namespace of the creating thread."""

    def __init__(self) -> None:
        """Raises OSError without libnftables."""
        self.nft = Nftables()
        self.table = WeaveTable(self.nft)
        self.bindings = BindingSets()
        self.gateway = Gateway()
        # For the tables of other programs.
        self.socket = TransactionSocket()
        self.foreign = ForeignChains(self.socket)

    def close(self) -> None:
        """Closes the sockets. The rules stay."""
        self.nft.close()
        self.bindings.close()
        self.gateway.close()
        self.socket.close()
