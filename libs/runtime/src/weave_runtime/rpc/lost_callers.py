"""A filter for log lines about callers that left before they had their answer.

gRPC reports each of them as an error with a stack trace, but the service has no defect.
"""

from __future__ import annotations

import logging

import grpc


def caller_was_there(record: logging.LogRecord) -> bool:
    """False if the line is about an answer that gRPC could not send."""
    error = record.exc_info[1] if record.exc_info else None
    while error:
        if isinstance(error, grpc.aio.InternalError):
            return False
        error = error.__context__
    return True
