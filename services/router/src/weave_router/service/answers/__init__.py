"""Answers questions about single packets and connections, for `weave why` and `weave verify`."""
