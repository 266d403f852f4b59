"""Removes the old network's rules from iptables-legacy: `python -m weave_router.legacy_rules`.

The router cannot, because that needs CAP_NET_RAW and the host's lock. This program acts only at the
end of a migration: the router has stored ranges, the option is unset, and no old pod is here. It
always succeeds, since the router must start after it. FinishMigration reports what is left.

With K3S_POLICIES=true it also removes the rules of the policy controller inside k3s. With
HOST_ROOT it also removes the old network's folders below that path, which no service may see.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from weave_kubernetes.old_networks import REMAINS, k3s
from weave_kubernetes.old_networks.form import Remains
from weave_model.errors import Conflict
from weave_netlink.socket import NetlinkSocket
from weave_router.config import Config
from weave_router.features.migration import devices, ranges
from weave_router.kernel.firewall import old_rules

_OF_WEAVE = r"|^-A FORWARD( .*[^!])? -[io] weave |^-A OUTPUT .*--pol none .*--mark 0x20000/0x20000 "


def removals(listing: str, *, k3s_policies: bool = False) -> list[str]:
    """The commands that remove the old network from a table, for the output of `iptables -S`."""
    old = Remains.of_all([REMAINS, k3s.POLICY_REMAINS]) if k3s_policies else REMAINS
    chain = "|".join(old.chains)
    rule = rf'-[Ajg] (?:{chain})|--comment "(?:{"|".join(old.comments)})'
    chains = re.findall(rf"(?m)^-N ((?:{chain})\S*)", listing)
    has_weave = any(each.startswith(old_rules.WEAVE.chains) for each in chains)
    is_old = re.compile(rule + (_OF_WEAVE if has_weave else "")).search
    rules = [
        f"-D{line[2:]}"
        for line in listing.splitlines()
        if line.startswith("-A") and line.split()[1] not in chains and is_old(line)
    ]
    return [*rules, *(f"{verb} {chain}" for verb in ("-F", "-X") for chain in chains)]


def main() -> None:
    """Prints what it has done."""
    old = ranges.load(Path(os.environ.get("WEAVE_ROUTER_STATE_DIR") or Config.state_dir))
    if not old or os.environ.get("WEAVE_MIGRATION_FROM"):
        return
    try:
        with NetlinkSocket() as kernel:
            devices.unused(kernel, old)
        if root := os.environ.get("HOST_ROOT"):
            for folder in REMAINS.folders:
                shutil.rmtree(Path(root, folder), ignore_errors=True)
        for family in ("ip", "ip6"):
            names = Path(f"/proc/net/{family}_tables_names")
            for table in names.read_text().split() if names.exists() else ():
                _clean(f"{family}tables-legacy", table)
    except (Conflict, OSError, subprocess.CalledProcessError) as error:
        sys.stderr.write(f"rules of iptables-legacy stay: {error}\n")


def _clean(program: str, table: str) -> None:
    def run(*argv: str, stdin: str = "") -> str:
        return subprocess.check_output([*argv, "--wait=30"], input=stdin, text=True)

    k3s_policies = os.environ.get("K3S_POLICIES") == "true"
    if commands := removals(run(program, "-t", table, "-S"), k3s_policies=k3s_policies):
        script = "\n".join([f"*{table}", *commands, "COMMIT\n"])
        run(f"{program}-restore", "--noflush", stdin=script)
        sys.stdout.write(f"removed the old network from the table {table} of {program}\n")


if __name__ == "__main__":
    main()
