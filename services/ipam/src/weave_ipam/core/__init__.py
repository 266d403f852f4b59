"""All decisions of ipam, without I/O, clock or randomness of its own.

The shell calls `Allocator` in allocator.py and performs the effects that it returns. Each package
imports only packages below it in this table; import-linter checks that.

| package    | what it decides                                                          |
|------------|--------------------------------------------------------------------------|
| `inputs`   | which part gets news from gossip or Coordination                         |
| `steps`    | the order of the work after an input, and when this peer must wait       |
| `requests` | which address a caller gets, and when a waiting call is answered         |
| `takeover` | which peer gets the space of a removed peer                              |
| `pool`     | which addresses of this node are free, and which peer is asked for more  |
| `ring`     | which peer owns which block, and what this peer writes into its document |
| `values`   | nothing: it has documents, records, effects, options and results         |

`assembly` and `restart` create the parts from the stored state. `leaving` gives all blocks away.
"""
