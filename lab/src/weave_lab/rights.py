"""What a lab needs beyond the user id 0, which a container or a user namespace gives to anyone."""

from __future__ import annotations

import os
from pathlib import Path

from weave_lab.command import run
from weave_lab.errors import LabError
from weave_lab.layout import RUN_ROOT
from weave_lab.services import SLEEVE_ID


def require_root() -> None:
    """Raises LabError for other users."""
    if os.geteuid() != 0:
        raise LabError("a lab creates network namespaces; run it as root")


def require_rights() -> None:
    """Raises LabError if this process cannot create a lab."""
    require_root()
    as_service = ["setpriv", f"--reuid={SLEEVE_ID}", f"--regid={SLEEVE_ID}", "--clear-groups"]
    tried = run(["unshare", "--net", "--mount", *as_service, "true"])
    if tried.returncode or not os.access(RUN_ROOT.parent, os.W_OK):
        why = tried.stderr.strip() or f"{RUN_ROOT.parent} is not writable"
        raise LabError(f"a lab needs the machine's root, or a privileged container ({why})")


def is_in_user_namespace() -> bool:
    """Whether root is not the machine's root, as with rootless podman."""
    mapping = Path("/proc/self/uid_map")
    return mapping.exists() and mapping.read_text().split() != ["0", "0", "4294967295"]
