"""`make e2e-migration`: the commands of docs/migration.md on a real cluster."""
