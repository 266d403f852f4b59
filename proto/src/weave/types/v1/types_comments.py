# Generated from weave/types/v1/types.proto. Do not edit.
COMMENTS = {
    (2,): ' Values that several services use. Addresses are text, see proto/README.md.\n',
    (4, 0): ' Identifies one interface of one sandbox in one network, as in the CNI spec 1.1 ("Attachment").\n All RPCs about a pod\'s interface use it.\n',
    (4, 0, 2, 0): ' Name of the network (conflist "name").\n',
    (4, 0, 2, 1): ' CNI_CONTAINERID: the sandbox, not the pod.\n',
    (4, 0, 2, 2): ' CNI_IFNAME inside the sandbox.\n',
    (4, 1): ' The pod of an attachment, with its names in Kubernetes. All fields may be empty.\n',
    (4, 2): ' A route inside a sandbox.\n',
    (4, 2, 2, 0): ' "10.32.0.0/12".\n',
    (4, 2, 2, 1): ' "169.254.1.1". Empty: the destination is on the link itself.\n',
    (4, 3): ' In every watch: a snapshot starts. When `Synced` follows, it replaces the state that the caller\n holds. Not sent if the producer knows the resume token.\n',
    (4, 4): ' In every watch: all messages before this one together are one consistent state.\n',
    (4, 4, 2, 0): ' Send it with the next watch of the same stream to get only later changes. Only the current\n process of the producer knows it; a new process answers with a snapshot.\n',
}
