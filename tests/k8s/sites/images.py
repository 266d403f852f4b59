"""The images that kubeadm would pull, under their own names, with programs of this machine."""

import shutil
from pathlib import Path

from tests.k8s.binaries import find
from tests.k8s.cluster import run
from tests.k8s.host_files import with_libraries
from tests.k8s.kubeadm.machines import CONTROL_PLANE, program, version
from tests.outside import coredns
from weave_lab import oci

# The settings of connection tracking belong to the host of the test, and kubeadm has no flag for
# them. Without the line that keeps kube-proxy from changing them, it does not start.
_KUBE_PROXY = rb"""#!/usr/bin/dash -e
sed -E 's/^(  (maxPerCore|min)): .*/\1: 0/; s/^(  tcp(Established|CloseWait)Timeout): .*/\1: 0s/' \
  /var/lib/kube-proxy/config.conf >/config.conf
grep -qx '  maxPerCore: 0' /config.conf
exec /usr/bin/kube-proxy "$@" --config=/config.conf
"""
# The CoreDNS of conda-forge is older than `disable` in the plugin `cache`.
_COREDNS = b"""#!/usr/bin/dash -e
sed '/^ *disable /d' /etc/coredns/Corefile >/dev/shm/Corefile
exec /usr/bin/coredns -conf /dev/shm/Corefile
"""


def write(folder):
    """Writes `*.tar` for all machines, and `*.oci` for the control plane."""
    listed = run(str(program()), "config", "images", "list", f"--kubernetes-version={version()}")
    names = {name.rpartition("/")[2].partition(":")[0]: name for name in listed.split()}
    # It also brings the dynamic loader, which all programs need.
    base = with_libraries("dash", "sed", "grep")
    for name in CONTROL_PLANE:
        files = base | {f"usr/bin/{name}": find(name).read_bytes()}
        oci.write_archive(folder / f"{name}.oci", names[name], files)
    oci.write_archive(folder / "etcd.oci", names["etcd"], with_libraries("etcd"))
    files = base | {"usr/bin/coredns": coredns.program().read_bytes(), "start": _COREDNS}
    oci.write_archive(folder / "coredns.tar", names["coredns"], files, ["/start"])
    files = base | _iptables()
    files["usr/bin/kube-proxy"] = find("kube-proxy").read_bytes()
    files["usr/local/bin/kube-proxy"] = _KUBE_PROXY
    oci.write_archive(folder / "kube-proxy.tar", names["kube-proxy"], files)
    # kubeadm only looks for it. containerd has the pause image of the lab.
    oci.write_archive(folder / "unused-pause.tar", names["pause"], {"pause": b""})


def _iptables():
    files = with_libraries("xtables-nft-multi")
    multi = Path(shutil.which("xtables-nft-multi")).read_bytes()
    for family in ("iptables", "ip6tables"):
        files |= {f"usr/bin/{family}{end}": multi for end in ("", "-save", "-restore")}
    for library in (*Path("/usr/lib").glob("*/xtables/*.so"), *Path("/lib").glob("*/libm.so.6")):
        files[str(library).removeprefix("/")] = library.read_bytes()
    return files
