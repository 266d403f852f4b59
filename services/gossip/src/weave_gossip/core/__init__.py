"""The mesh protocol as a state machine: no I/O, no clock and no randomness of its own.

mesh.py is the door: the shell calls `Mesh` and nothing else. Behind it are seven packages. Each
imports only packages below it in this table; import-linter checks that.

| package      | what it decides                                                      |
|--------------|----------------------------------------------------------------------|
| `peering`    | which links this peer should have, and which peers are gone permanently |
| `publishing` | what this peer writes about itself and for its consumers             |
| `broadcast`  | how documents and messages travel between neighbours                 |
| `keys`       | which key signs for which peer                                       |
| `membership` | what the documents say: peers, links between them, removed peers     |
| `links`      | when a single link is accepted, pinged and closed                    |
| `replica`    | which state of each document is held, and how much in all            |

`membership` and `links` do not import each other. The modules next to the packages hold plain
values: messages, documents, effects, options, errors.
"""
