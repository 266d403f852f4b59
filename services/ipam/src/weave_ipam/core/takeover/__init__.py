"""The takeover of space that has no owner, see docs/adr/0018.

| event | what this peer does | module |
|---|---|---|
| a dead peer is removed | ends its lives, and claims its space | `removals` |
| a document says that a life is over | ignores all documents of that life | `ring/lives` |
| space has no owner | claims it, and takes it when all peers have acknowledged | `claimant` |
| another peer asks about its claim | names the parts with a living owner | `takeovers` |
| its own life is over | registers the next one, and begins it without blocks | `ring/own_life` |
| it has lost its state | begins a new life, and claims its former space | `recovery` |
"""
