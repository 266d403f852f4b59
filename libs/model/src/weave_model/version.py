"""The version of this build, as commands, logs and peers show it."""

import re

try:
    from weave_model._build import VERSION
except ModuleNotFoundError:
    # Installed without make, so the commit is unknown.
    VERSION = "0.5.0-dev"

__all__ = ["OLDEST_LIVE", "VERSION", "is_too_old"]

# A live upgrade may start from this release. The chart repeats it in templates/_upgrade.tpl.
OLDEST_LIVE = "0.4.0"


def is_too_old(version: str, oldest: str = OLDEST_LIVE) -> bool:
    """Returns whether the version is below the oldest one.

    A build such as 0.4.0-dev counts as 0.4.0. A text that is no version is not too old.
    """
    numbers = _numbers(version)
    return bool(numbers) and numbers < _numbers(oldest)


def _numbers(version: str) -> tuple[int, ...]:
    found = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", version)
    return tuple(map(int, found.groups())) if found else ()
