"""`weave why`: finds out what stops a connection. See docs/adr/0021."""
