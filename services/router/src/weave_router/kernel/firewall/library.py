"""The calls of libnftables. As a program it prints the output of one command.

It imports only the standard library, so that program starts fast and stays small.
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import sys
import threading

# nftables/libnftables.h: nft_ctx_output_flags.
STATELESS = 1 << 2
HANDLE = 1 << 3
JSON = 1 << 4
NUMERIC = (1 << 7) | (1 << 8) | (1 << 9) | (1 << 10)
TERSE = 1 << 11
# The longest error text that is kept.
_MAX_ERROR = 300
# By its file name: ctypes.util.find_library would run compilers and ldconfig to find it.
_LIBRARY = "libnftables.so.1"
# The library calls select(), and aborts the process if its socket has this number or more.
_FD_SETSIZE = 1024
# All contexts share global state, such as the cache of device names.
_LOCK = threading.Lock()


class NftablesError(Exception):
    """libnftables refused a transaction. The text is its own."""


class Context:
    """One context, in the network namespace of the creating thread. For one thread at a time."""

    def __init__(self) -> None:
        """Raises OSError if the library is not installed, or no low descriptor is free."""
        os.close(lowest := os.open(os.devnull, os.O_RDONLY))
        if lowest >= _FD_SETSIZE:
            raise OSError(errno.EMFILE, f"libnftables needs a descriptor below {_FD_SETSIZE}")
        library = ctypes.CDLL(_LIBRARY)
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        library.nft_ctx_free.argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_buffer_output", "nft_ctx_buffer_error"):
            getattr(library, name).argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_get_output_buffer", "nft_ctx_get_error_buffer"):
            getattr(library, name).argtypes = [ctypes.c_void_p]
            getattr(library, name).restype = ctypes.c_char_p
        library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        self._library = library
        with _LOCK:
            self._context = library.nft_ctx_new(0)
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)

    def close(self) -> None:
        """Frees the context. Idempotent."""
        if self._context:
            with _LOCK:
                self._library.nft_ctx_free(self._context)
            self._context = None

    def run(self, commands: str, flags: int) -> str:
        """Runs commands as one transaction and returns their output. Raises NftablesError."""
        if not self._context:
            raise NftablesError("the context of libnftables is closed")
        self._library.nft_ctx_output_set_flags(self._context, flags)
        with _LOCK:
            status = self._library.nft_run_cmd_from_buffer(self._context, commands.encode())
        output: bytes = self._library.nft_ctx_get_output_buffer(self._context) or b""
        error: bytes = self._library.nft_ctx_get_error_buffer(self._context) or b""
        if status != 0:
            raise NftablesError(_first_line(error.decode(errors="replace")))
        return output.decode(errors="replace")


def _first_line(text: str) -> str:
    """The first lines of an error. nft repeats the command after them and underlines the place."""
    lines = [line for line in text.splitlines() if line.strip()]
    if not lines:
        return "nftables gave no reason"
    # The command may list thousands of elements.
    text = " ".join(lines[:2]).strip()
    return text if len(text) <= _MAX_ERROR else f"{text[:_MAX_ERROR]}..."


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    sys.stdout.write(Context().run(sys.argv[1], STATELESS | TERSE | HANDLE))
