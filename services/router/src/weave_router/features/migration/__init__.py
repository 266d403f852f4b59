"""Migration: pods move from another pod network, which runs on the same nodes in the meantime.

The option `migration-from` names the old ranges. `ranges` stores them, so that they outlive the
option. While the node has such ranges, the rules in `core` let old and new pods reach each other
with their own addresses. FinishMigration removes what the old network has left (`removal`,
`devices`, `ipsec`), and forgets the ranges. docs/design/migration.md has the whole design.
"""
