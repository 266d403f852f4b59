"""Links over TCP: framing, greeting, TLS, Hello, verdict and frames (docs/adr/0001)."""
