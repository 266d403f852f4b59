"""TCP paths: connections that carry datagrams of WireGuard where no UDP passes (docs/adr/0020)."""
