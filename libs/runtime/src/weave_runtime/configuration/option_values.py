"""Reads the values of options by their type, and folders.

Each function raises ValueError, and the text of the error says what is expected.
"""

from __future__ import annotations

import enum
import types
import typing
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

from weave_model.options import parse_duration, parse_int

_TRUE = {"1", "true", "yes", "on"}
_FALSE = {"0", "false", "no", "off"}
_KERNELS_FOLDERS = (Path("/proc"), Path("/sys"), Path("/dev/pts"))


def parse_bool(text: str) -> bool:
    """Reads 1, true, yes, on, and 0, false, no, off."""
    if (word := text.lower()) not in _TRUE | _FALSE:
        raise ValueError("expected true or false")
    return word in _TRUE


def parse_folder(text: str) -> Path:
    """Reads the path of a directory. It must be able to contain normal files."""
    path = Path(text)
    resolved = path.resolve()
    if resolved == Path("/"):
        raise ValueError("expected a folder below /")
    if any(resolved.is_relative_to(kernels) for kernels in _KERNELS_FOLDERS):
        raise ValueError("expected a folder for files; this one is an interface of the kernel")
    if resolved.exists() and not resolved.is_dir():
        raise ValueError("expected a folder; this is a file")
    return path


def parser_of(kind: Any) -> Callable[[str], Any]:
    """The function that reads values of a type."""
    if typing.get_origin(kind) in (tuple, types.UnionType):
        kind = next(part for part in typing.get_args(kind) if part is not types.NoneType)
    if issubclass(kind, enum.Enum):
        return lambda text: _parse_enum(kind, text)
    # Any other type is created from the text: str, Path, ip_network.
    parsers: dict[Any, Callable[[str], Any]] = {bool: parse_bool, int: parse_int}
    parsers[timedelta] = parse_duration
    reads: Callable[[str], Any] = parsers.get(kind, kind)
    return reads


def _parse_enum(kind: type[enum.Enum], text: str) -> enum.Enum:
    try:
        return kind(text.lower())
    except ValueError:
        expected = ", ".join(str(member.value) for member in kind)
        raise ValueError(f"expected one of {expected}") from None
