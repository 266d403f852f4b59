"""Restores nftables tables that other programs change (docs/adr/0033).

A process has one `Monitor`, which reads the kernel's events. The owner of a table gives a `Keeper`
its name and one function that compares and restores it.
"""
