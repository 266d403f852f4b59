# Generated from weave/calls/v1/calls.proto. Do not edit.
COMMENTS = {
    (2,): ' Unary calls that share a stream. Clients of earlier releases use it.\n',
    (6, 0, 2, 0): ' Calls unary methods of this process, one after the other. Each request gets one response. If the\n caller ends the stream, the running call is cancelled. Deprecated: call the methods directly.\n',
    (4, 0, 2, 0): ' "/weave.ipam.v1.Ipam/Allocate".\n',
    (4, 0, 2, 1): ' The encoded request of the method.\n',
    (4, 0, 2, 2): ' How many seconds the caller waits. Absent: without a limit.\n',
    (4, 0, 2, 3): ' The span of the caller, like the HTTP header `traceparent`. Empty: it has none.\n',
    (4, 1, 2, 0): ' The status code of gRPC. 0: the call succeeded.\n',
    (4, 1, 2, 1): ' The reason of a failure.\n',
    (4, 1, 2, 2): ' The encoded response of the method.\n',
}
