"""The commands `weave policy` and `weave flows`. They explain and suggest network policies."""
