"""Names and port rules, without I/O."""
