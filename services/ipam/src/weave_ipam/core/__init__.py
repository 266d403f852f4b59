"""All decisions of ipam, without I/O, clock or randomness of its own.

The shell calls `Allocator` in allocator.py and performs the effects that it returns. Each package
imports only packages below it in this table; import-linter checks that.

| package    | what it decides                                                          |
|------------|--------------------------------------------------------------------------|
| `requests` | which address a caller gets, and when a waiting call is answered         |
| `takeover` | which peer gets the space of a removed peer                              |
| `pool`     | which addresses of this node are free, and which peer is asked for more  |
| `ring`     | which peer owns which block, and what this peer writes into its document |

`leaving` and `recovery` end the life of this peer: when it leaves, and when it has lost its state.
Most other modules next to them hold plain values: documents, records, effects, options, results.
"""
