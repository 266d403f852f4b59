"""Opens the sandboxes of pods, and turns the kernel's errors into errors about one pod."""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Iterator

from weave_model.errors import Invalid
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.errors import KernelRefused, NoEntry, NoSuchNamespace
from weave_router.kernel.pods import namespace

# The whole process lacks a resource, or one sandbox refuses. The same request may succeed later.
_LACKS = {
    errno.EAGAIN,
    errno.EMFILE,
    errno.ENFILE,
    errno.ENOBUFS,
    errno.ENOMEM,
    errno.EPERM,
}


@contextlib.contextmanager
def for_pod(failure: str) -> Iterator[None]:
    """Turns an OSError into an error about this pod only."""
    try:
        yield
    except OSError as error:
        kind = NoEntry if error.errno in _LACKS else KernelRefused
        raise kind(f"{failure}: {error.strerror or error}") from error


def open_sandbox(path: str, known: SandboxIdentity | None = None) -> namespace.OpenedNamespace:
    """Opens the namespace at a path if it is the known one. None accepts any."""
    sandbox = _open_path(path)
    try:
        if known is None or namespace.identify(sandbox) == known:
            return sandbox
    except BaseException:
        sandbox.close()
        raise
    sandbox.close()
    raise NoSuchNamespace(f"network namespace {path} was replaced by another one")


def _open_path(path: str) -> namespace.OpenedNamespace:
    if not path.startswith("/"):
        raise Invalid(f"network namespace {path!r} cannot be used: the path is not absolute")
    try:
        return namespace.OpenedNamespace(path)
    except FileNotFoundError as error:
        raise NoSuchNamespace(f"network namespace {path} does not exist") from error
    except OSError as error:
        if error.errno in _LACKS:
            raise
        raise Invalid(f"network namespace {path!r} cannot be used: {error.strerror}") from error
