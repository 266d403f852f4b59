"""The two ends of a carried stream, in one process."""

import contextlib
import socket
import threading

import grpc

from weave.diagnosis.v1 import diagnosis_pb2
from weave_cli import answering
from weave_cli.carrier.channel import Stream
from weave_cli.carrier.serving import serve
from weave_client.channels import Channels


@contextlib.contextmanager
def carried(run_dir, diagnosis=None, note=lambda *_: None):
    """Yields the node with these sockets. `diagnosis` replaces calls of that service by functions
    that return a list of responses. `note` gets the name of each call, and the question."""
    channels = Channels(run_dir, grpc.insecure_channel)

    def call(question):
        service, _, name = question.method.rpartition("/")
        note(name, question)
        if service.endswith("Diagnosis") and name in (diagnosis or {}):
            request = getattr(diagnosis_pb2, f"{name}Request").FromString(question.request)
            return [each.SerializeToString() for each in diagnosis[name](request)]
        return answering.call(channels, run_dir, question)

    near, far = socket.socketpair()
    with near, far, far.makefile("rb") as questions, far.makefile("wb", 0) as answers:
        server = threading.Thread(target=serve, args=(questions, answers, call))
        server.start()
        try:
            with near.makefile("rb") as reader, Stream(reader, near.makefile("wb")).node() as node:
                yield node
        finally:
            near.shutdown(socket.SHUT_RDWR)
            server.join()
            for channel in channels.take_all():
                channel.close()
