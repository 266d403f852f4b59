"""The move from another pod network: its stored ranges, and the removal of what it leaves."""
