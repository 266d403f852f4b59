"""The former name of `weave_lab.leftovers`."""

from weave_lab.leftovers import Snapshot

__all__ = ["Snapshot"]
