"""Policies and verdicts without I/O: the same events always give the same rules.

| package       | what it decides                                                     |
|---------------|---------------------------------------------------------------------|
| `enforcement` | the rules and sets of the kernel for the pods of this node          |
| `changes`     | which connections a change of policies would allow or deny          |
| `verdicts`    | whether a connection is allowed, and which rule decides             |
| `cluster`     | which pods each selector matches, kept up to date event by event    |
| `names`       | which addresses the pods of this node got for domain names          |
"""
