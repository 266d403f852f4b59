"""The words of `weave`: its commands, their options, and the function that each one runs."""
