"""Records who talks to whom (docs/adr/0031). Import it only when there is a record."""
