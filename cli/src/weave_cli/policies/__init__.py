"""`weave policy` and `weave flows`: what policies allow and block, and suggested policies."""
