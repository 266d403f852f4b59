"""How nodes recognise their own test packets, which enter no record (docs/adr/0031).

The router gives the connection of a *trial* the label. For other nodes it writes the tag into the
first packets, and it takes the tag out of all other first packets. npc never looks at the tag.
"""

from __future__ import annotations

# A bit of a connection's label.
LABEL = 103
# Stands for the label in a packet without a connection. A packet loses it when it leaves a pod.
PRIORITY = 0xEEEF_EEEF
# The identification of IPv4, or the end of the flow label of IPv6.
TAG = 0xEEEF
# The pods of `kubectl weave check` have this label.
CHECK_LABEL = "weave-net.io/check"
