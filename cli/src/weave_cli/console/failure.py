"""Errors that the command finds itself. Those of the services are `weave_client.ServiceError`."""

from __future__ import annotations


class Failure(Exception):
    """One line for the user, and the exit status of the command."""

    exit_status = 1


class Unusable(Failure):
    """The question has no answer. As with `diff`, the status 1 means that something was found."""

    exit_status = 2
