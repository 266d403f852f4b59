"""Writes the addresses of all pods of this node as CSV to the standard output."""

import csv
import sys

import weave_client


def as_text(value: object) -> str:
    """A cell that no terminal obeys, and no spreadsheet takes for a formula."""
    text = "".join(each if each.isprintable() else "?" for each in str(value or ""))
    return f"'{text}" if text.lstrip().startswith(("=", "+", "-", "@")) else text


writer = csv.writer(sys.stdout)
writer.writerow(["pod", "addresses", "interface", "container", "since"])
with weave_client.Node() as node:
    for each in node.allocations():
        addresses = " ".join(each.addresses)
        row = each.pod, addresses, each.interface, each.container_id, each.since
        writer.writerow(map(as_text, row))
