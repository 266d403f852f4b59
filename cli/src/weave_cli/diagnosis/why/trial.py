"""Opens a TCP connection from this node to a pod, like a probe of the kubelet.

The firewall of the pod may drop packets, or send them to another program. Only a connection shows
this.
"""

from __future__ import annotations

import enum
import socket

# The pod is on this node. A lost packet is sent again after a second.
_ANSWER_S = 1.5


class Trial(enum.Enum):
    """The answer of the pod."""

    NONE = "there was no trial"
    ACCEPTED = "the pod accepts a connection of this node"
    REFUSED = "the pod refuses a connection of this node"
    SILENT = "the pod does not answer this node"


def connect(address: str, port: int) -> Trial:
    """Opens a connection without the router, and closes it at once. npc records it."""
    try:
        with socket.create_connection((address, port), _ANSWER_S):
            return Trial.ACCEPTED
    except ConnectionRefusedError:
        return Trial.REFUSED
    except OSError:
        return Trial.SILENT
