"""The viewer: a pod that answers the questions of `kubectl weave` for users without `pods/exec`.

It listens only on the loopback address of its own network namespace. So the only way in is
`kubectl port-forward`, and RBAC decides who may ask. Its certificate lets it only read the nodes.
"""

PORT = 6793
