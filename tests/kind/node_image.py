"""Real kind, and a node image for it that needs no registry.

The image has Debian 12, containerd 2, the Kubernetes of KUBE_BIN_DIR, and the entry point, units
and settings of kind's Go module. `python -m tests.kind.node_image` builds both, once.
"""

import hashlib
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from scripts.former_releases import ROOT
from tests.k8s import ordinary_hosts
from tests.k8s.binaries import find
from tests.k8s.go_programs import GoPrograms
from tests.k8s.host_files import with_libraries
from tests.k8s.kubeadm import machines
from tests.outside import coredns
from weave_lab import oci, pause

# For `docker import --change`.
SETTINGS = (
    "ENV container=docker PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "STOPSIGNAL SIGRTMIN+3",
    'ENTRYPOINT ["protect-machine", "entrypoint", "/lib/systemd/systemd"]',
)
_HERE = Path(__file__).parent
_MODULE = "sigs.k8s.io/kind"
_KIND = GoPrograms(_HERE / "tools", "kind", {"kind": _MODULE})
_PACKAGES = "systemd,runc,iptables,nftables,conntrack,iproute2,procps"
# kubeadm gives two options that etcd 3.5 lacks.
_ETCD_OPTIONS = '$(for o; do case $o in --feature-gates*|--watch-*) ;; *) echo "$o" ;; esac; done)'
# This CoreDNS is too old for the Corefile of kubeadm. It also forwards no query.
_COREFILE = b".:53 {\nhealth\nready\nkubernetes cluster.local in-addr.arpa ip6.arpa\n}\n"


def kind():
    return _KIND.find_all(["kind"])[0]


def archive():
    """The root file system, as a tar file."""
    recipe = b"".join(path.read_bytes() for path in [Path(__file__), *sorted(_HERE.glob("node/*"))])
    name = f"node-{machines.version()}-{hashlib.sha256(recipe).hexdigest()[:12]}.tar"
    path = kind().with_name(name)
    if not path.exists():
        for outdated in path.parent.glob("node-*.tar"):
            outdated.unlink()
        with tempfile.TemporaryDirectory(dir=path.parent) as work:
            root = Path(work, "root")
            _run("cp", "-a", _debian(), root)
            _add_programs(root)
            _add_images(root)
            _run("chroot", root, "/usr/local/bin/set-up")
            _run("tar", "-C", root, "-cf", Path(work, name), ".")
            Path(work, name).rename(path)
    return path


def _debian():
    root = _KIND.cache_dir() / _PACKAGES.replace(",", "-")
    if not root.exists():
        with tempfile.TemporaryDirectory(dir=root.parent) as work:
            options = "--variant=minbase", f"--include={_PACKAGES}"
            _run("unshare", "--mount", "debootstrap", *options, "bookworm", f"{work}/root")
            Path(work, "root").rename(root)
    return root


def _etcd():
    folder = _run(ROOT / "scripts/unpack-debian-packages", "trixie", "etcd-server")
    return Path(folder.strip(), "usr/bin/etcd")


def _add_programs(root):
    _run("cp", "-rT", "--no-preserve=mode", _KIND.source(_MODULE) / "images/base/files", root)
    (root / "kind/version").write_text(machines.version())
    for folder, programs in {
        "usr/bin": [machines.program(), find("kubelet"), find("kubectl")],
        "usr/local/bin": [
            *Path(ordinary_hosts.newer_containerd()).iterdir(),
            *_HERE.glob("node/*"),
        ],
        "opt/cni/bin": [ordinary_hosts.PLUGINS / name for name in ("loopback", "portmap")],
    }.items():
        _run("install", "-D", "-t", root / folder, *programs)


def _add_images(root):
    version = f"--kubernetes-version={machines.version()}"
    listed = _run(machines.program(), "config", "images", "list", version).split()
    names = {re.search(r"([\w-]+):", name)[1]: name for name in listed}
    # The other Go programs need no more libraries than the kubelet.
    shell = with_libraries("/bin/sh", str(find("kubelet")))
    del shell[str(find("kubelet")).removeprefix("/")]

    def write(nodes, program, words='"$@"', files=()):
        name = program.name
        script = f"#!/bin/sh\nexec /{name} {words}\n".encode()
        content = shell | {name: program.read_bytes()} | dict(files)
        content |= {f"usr/bin/{name}": script, f"usr/local/bin/{name}": script}
        oci.write_archive(root / f"kind/images/{nodes}/{name}.tar", names[name], content, [name])

    write("control-plane", _etcd(), _ETCD_OPTIONS)
    write("control-plane", find("kube-apiserver"))
    for name in ("kube-controller-manager", "kube-scheduler"):
        # On a busy machine, they would lose their leases and end.
        write("control-plane", find(name), '"$@" --leader-elect=false')
    write("all", find("kube-proxy"), files=_iptables())
    write("all", coredns.program(), "-conf /Corefile", {"Corefile": _COREFILE})
    pause.write_archive(root / "kind/images/all/pause.tar")
    settings = root / "etc/containerd/config.toml"
    settings.write_text(re.sub(r'(?<=sandbox_image = ")[^"]+', pause.NAME, settings.read_text()))


def _iptables():
    program = shutil.which("xtables-nft-multi")
    files = with_libraries(program)
    for name in ("iptables", "ip6tables"):
        files |= {f"usr/bin/{name}{end}": files[program[1:]] for end in ("", "-save", "-restore")}
    # The extension `statistic` needs libm.
    for path in (*Path("/usr/lib").glob("*/xtables/*.so"), *Path("/lib").glob("*/libm.so.6")):
        files[str(path)[1:]] = path.read_bytes()
    return files


def _run(*command):
    return subprocess.check_output(command, text=True, umask=0o022)


if __name__ == "__main__":
    print(kind(), archive(), sep="\n")
