"""Carries gRPC calls to a node over a stream of bytes: `kubectl exec`, or the viewer's port.

proto/weave/diagnosis/v1/carrier.proto has the messages. Nothing here reads what they carry.
"""
