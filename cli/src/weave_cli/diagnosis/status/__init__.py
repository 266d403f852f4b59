"""`weave status` with its parts, and `weave report` with its formats."""
