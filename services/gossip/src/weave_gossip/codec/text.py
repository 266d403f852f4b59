"""Limits the length of text from the network."""

from __future__ import annotations

# Enough for a sentence with a few values.
MAX_REASON = 512
# The longest DNS name.
MAX_NICKNAME = 253
