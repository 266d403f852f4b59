"""The calls of libbpf that the router needs. All raise OSError.

The names are those of libbpf. docs.kernel.org/bpf describes them.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from collections.abc import Mapping
from ctypes import POINTER, byref, c_char_p, c_int, c_size_t, c_uint32, c_void_p
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# By its file name: ctypes.util.find_library would run compilers to find it.
_LIBRARY = "libbpf.so.1"
# enum bpf_attach_type. Linux 6.6 and later.
INGRESS, EGRESS = 46, 47
# struct bpf_prog_info: the id, the number of maps, the address for their ids, and the name.
_INFO = struct.Struct("=4xI44xIQ16s")
# struct bpf_map_info: the size of a value, and the name.
_MAP_INFO = struct.Struct("=12xI8x16s")
# The kernel allows 64 programs at a device and direction, and 64 maps in a program.
_MAX_PROGRAMS = _MAX_MAPS = 64
_BPF_EXIST = 2


class _TestRun(ctypes.Structure):
    """struct bpf_test_run_opts."""

    _fields_ = (
        ("sz", c_size_t),
        ("data_in", c_char_p),
        ("data_out", c_void_p),
        ("data_size_in", c_uint32),
        ("data_size_out", c_uint32),
        ("ctx_in", c_void_p),
        ("ctx_out", c_void_p),
        ("ctx_size_in", c_uint32),
        ("ctx_size_out", c_uint32),
        ("retval", c_uint32),
        ("repeat", c_int),
        ("duration", c_uint32),
        ("flags", c_uint32),
        ("cpu", c_uint32),
        ("batch_size", c_uint32),
    )


@dataclass(frozen=True, slots=True)
class Attached:
    """A program in the kernel, and the ids of its maps."""

    id: int
    name: str
    maps: frozenset[int] = frozenset()


class Library:
    """libbpf in this process."""

    def __init__(self) -> None:
        try:
            self._lib: Any = ctypes.CDLL(_LIBRARY, use_errno=True)
        except OSError as error:
            raise OSError(errno.ENOENT, "libbpf is missing (Debian package libbpf1)") from error
        for name in ("open_file", "find_program_by_name", "find_map_by_name"):
            getattr(self._lib, f"bpf_object__{name}").restype = c_void_p
        self._lib.bpf_object__open_file.argtypes = [c_char_p, c_void_p]
        self._lib.bpf_object__find_program_by_name.argtypes = [c_void_p, c_char_p]
        self._lib.bpf_object__find_map_by_name.argtypes = [c_void_p, c_char_p]
        self._lib.bpf_map__reuse_fd.argtypes = [c_void_p, c_int]
        self._lib.bpf_object__find_map_fd_by_name.argtypes = [c_void_p, c_char_p]
        for name in ("bpf_object__load", "bpf_object__close", "bpf_program__fd"):
            getattr(self._lib, name).argtypes = [c_void_p]
        self._lib.bpf_map_update_elem.argtypes = [c_int, c_char_p, c_char_p, ctypes.c_uint64]
        self._lib.bpf_map_lookup_elem.argtypes = [c_int, c_char_p, c_void_p]
        self._lib.bpf_map_lookup_and_delete_elem.argtypes = [c_int, c_char_p, c_void_p]
        self._lib.bpf_map_delete_elem.argtypes = [c_int, c_char_p]
        self._lib.bpf_map_get_next_key.argtypes = [c_int, c_char_p, c_void_p]
        self._lib.bpf_prog_test_run_opts.argtypes = [c_int, POINTER(_TestRun)]
        # Its messages would go to stderr.
        self._lib.libbpf_set_print(None)

    def load(self, path: Path, maps: Mapping[str, int] | None = None) -> Loaded:
        """Loads a compiled file into the kernel. `maps`: descriptors of existing maps, by name."""
        found = self._lib.bpf_object__open_file(os.fsencode(path), None)
        if not found:
            raise OSError(ctypes.get_errno(), f"{path}: {os.strerror(ctypes.get_errno())}")
        code = 0
        for name, descriptor in (maps or {}).items():
            declared = self._lib.bpf_object__find_map_by_name(found, name.encode())
            code = code or self._lib.bpf_map__reuse_fd(declared, descriptor)
        if code := code or self._lib.bpf_object__load(found):
            self._lib.bpf_object__close(found)
            raise OSError(-code, f"the kernel refuses {path.name}: {os.strerror(-code)}")
        return Loaded(self, found)

    def call(self, name: str, *arguments: Any) -> int:
        """Calls a function that returns a negative error number after a failure."""
        result: int = getattr(self._lib, name)(*arguments)
        if result < 0:
            raise OSError(-result, f"{name}: {os.strerror(-result)}")
        return result

    def find(self, name: str, *arguments: Any) -> Any:
        """Calls a function that returns a pointer."""
        return getattr(self._lib, name)(*arguments)

    def attached(self, index: int, direction: int) -> list[Attached]:
        """The programs at a device, in the order in which they run."""
        ids, count, flags = (c_uint32 * _MAX_PROGRAMS)(), c_uint32(_MAX_PROGRAMS), c_uint32()
        self.call("bpf_prog_query", index, direction, 0, byref(flags), ids, byref(count))
        return [self._by_id(number) for number in ids[: count.value]]

    def attach(self, program: int, index: int, direction: int) -> None:
        """Adds a program after all others. It stays when this process exits."""
        self.call("bpf_prog_attach", program, index, direction, 0)

    def detach(self, number: int, index: int, direction: int) -> None:
        """Removes the program with this id from a device."""
        program = self.call("bpf_prog_get_fd_by_id", number)
        try:
            self.call("bpf_prog_detach2", program, index, direction)
        finally:
            os.close(program)

    def describe(self, program: int) -> Attached:
        """What the kernel says about a loaded program."""
        maps = (c_uint32 * _MAX_MAPS)()
        question = _INFO.pack(0, _MAX_MAPS, ctypes.addressof(maps), b"")
        number, count, _, name = _INFO.unpack(self.info(program, question))
        return Attached(number, name.rstrip(b"\0").decode(), frozenset(maps[:count]))

    def info(self, descriptor: int, question: bytes) -> bytes:
        """Lets the kernel fill in a struct bpf_prog_info or bpf_map_info."""
        info, length = ctypes.create_string_buffer(question, len(question)), c_uint32(len(question))
        self.call("bpf_obj_get_info_by_fd", descriptor, info, byref(length))
        return info.raw

    def run(
        self, program: int, packet: bytes, *, context: bytes = b"", flags: int = 0
    ) -> tuple[int, bytes]:
        """The result of a program for a packet that no device gets, and the changed packet.

        `context`: the first fields of struct __sk_buff.
        """
        output = ctypes.create_string_buffer(len(packet) + 256)
        test = _TestRun(
            sz=ctypes.sizeof(_TestRun),
            data_in=packet,
            data_out=ctypes.addressof(output),
            data_size_in=len(packet),
            data_size_out=len(output),
            ctx_in=ctypes.cast(c_char_p(context or None), c_void_p),
            ctx_size_in=len(context),
            flags=flags,
        )
        self.call("bpf_prog_test_run_opts", program, byref(test))
        return test.retval, output.raw[: test.data_size_out]

    def _by_id(self, number: int) -> Attached:
        try:
            program = self.call("bpf_prog_get_fd_by_id", number)
        except FileNotFoundError:
            return Attached(number, "")
        try:
            return self.describe(program)
        finally:
            os.close(program)


class Loaded:
    """The programs and maps of one compiled file."""

    def __init__(self, library: Library, found: Any) -> None:
        self._library = library
        self._found = found

    def program(self, name: str) -> int:
        """The file descriptor of a program."""
        program = self._library.find("bpf_object__find_program_by_name", self._found, name.encode())
        return self._library.call("bpf_program__fd", program)

    def map(self, name: str) -> Map:
        """A map, by its name."""
        find = "bpf_object__find_map_fd_by_name"
        return Map(self._library, self._library.call(find, self._found, name.encode()))

    def close(self) -> None:
        """Gives the descriptors back. Attached programs and their maps stay."""
        self._library.find("bpf_object__close", self._found)


class Map:
    """A map of the kernel with bytes as keys and values."""

    def __init__(self, library: Library, descriptor: int) -> None:
        self._library = library
        self._descriptor = descriptor

    def __setitem__(self, key: bytes, value: bytes) -> None:
        self._library.call("bpf_map_update_elem", self._descriptor, key, value, 0)

    def __delitem__(self, key: bytes) -> None:
        self._library.call("bpf_map_delete_elem", self._descriptor, key)

    def replace(self, key: bytes, value: bytes) -> None:
        """Changes the value of a key. Raises FileNotFoundError if the map lacks it."""
        self._library.call("bpf_map_update_elem", self._descriptor, key, value, _BPF_EXIST)

    def pop(self, size: int) -> bytes:
        """Takes the oldest value of `size` bytes out of a queue. Empty: there is none."""
        value = ctypes.create_string_buffer(size)
        try:
            self._library.call("bpf_map_lookup_and_delete_elem", self._descriptor, None, value)
        except FileNotFoundError:
            return b""
        return value.raw

    def bind(self, program: int) -> None:
        """Keeps this map as long as a program, even if the program does not use it."""
        self._library.call("bpf_prog_bind_map", program, self._descriptor, None)

    def describe(self) -> tuple[str, int]:
        """The name of this map, and the size of one value in bytes."""
        size, name = _MAP_INFO.unpack(self._library.info(self._descriptor, bytes(_MAP_INFO.size)))
        return name.rstrip(b"\0").decode(), size

    def read(self, key: bytes, size: int) -> bytes:
        """The value of a key. `size` is in bytes, for all CPUs together."""
        value = ctypes.create_string_buffer(size)
        self._library.call("bpf_map_lookup_elem", self._descriptor, key, value)
        return value.raw

    def keys(self, size: int) -> list[bytes]:
        """All keys of `size` bytes each."""
        found: list[bytes] = []
        following = ctypes.create_string_buffer(size)
        try:
            while True:
                before = found[-1] if found else None
                self._library.call("bpf_map_get_next_key", self._descriptor, before, following)
                found.append(following.raw)
        except OSError as error:
            if error.errno != errno.ENOENT:
                raise
        return found
