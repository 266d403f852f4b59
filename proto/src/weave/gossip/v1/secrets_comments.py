# Generated from weave/gossip/v1/secrets.proto. Do not edit.
COMMENTS = {
    (2,): ' What the router gets of the secrets of the mesh (docs/adr/0020). It has a file of its own, because\n remote clients can call all services of gossip.proto.\n',
    (6, 0): ' Only the router calls it. It is not in the list that gRPC reflection gives.\n',
    (6, 0, 2, 0): ' Sends one value for each secret that this peer accepts, then `synced`. gossip reads its secrets\n only at its start, so there are no changes. The list is empty if other peers can join without a\n secret. The call changes nothing, but the right of remote clients to read must not include it.\n',
    (4, 0, 2, 0): ' The hexadecimal key id in the greeting of links. It is not secret.\n',
    (4, 0, 2, 1): ' 32 bytes, derived from the secret. Routers derive the pre-shared keys of WireGuard from it.\n',
    (4, 1, 2, 0): ' The current secret first.\n',
}
