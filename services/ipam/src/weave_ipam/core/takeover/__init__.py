"""The takeover of space that has no owner, see docs/adr/0018.

| state | event | what this peer does | module |
|---|---|---|---|
| living | a dead peer is removed | ends its lives, and claims its space | `removals` |
| any | a document says that a life is over | ignores the documents of that life | `ring/lives` |
| claiming | no peer holds the space | takes it | `claimant` |
| living | it is about to gain a block | records its holdings, which answer for it | `recorder` |
| living | another peer asks about its claim | names the parts with a living owner | `takeovers` |
| removed | it learns of its fence | registers a new life, without blocks | `ring/own_life` |
| starting | it has lost its state | begins a new life, claims its former space | `steps/recovery` |
"""
