"""A whole lab: creates it, finds it by name, removes it."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import stat
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Self

from weave_lab import (
    api_server,
    cgroups,
    interpreter,
    owner,
    processes,
    service_view,
    services,
    underlay,
)
from weave_lab.command import usual_umask
from weave_lab.errors import LabError
from weave_lab.executable import ensure_executable, host_executable
from weave_lab.host import Trait
from weave_lab.layout import (
    DEFAULT_NAME,
    DISK_ROOT,
    NETNS_ROOT,
    RUN_ROOT,
    LabLayout,
    NodeLayout,
    node_number,
)
from weave_lab.namespaces import HeldNamespaces
from weave_lab.node import Node
from weave_lab.rights import require_rights, require_root
from weave_lab.spec import LabSpec

# If new processes still appear after this time, the lab cannot end them.
_GONE_TIMEOUT_S = 20.0

Progress = Callable[[str], None]


class Lab:
    """A running lab. A `with` block removes it at the end.

    A lab belongs to the process that creates it. If that process is killed, the next
    `create` removes the lab. A detached lab stays until `down`.

    with Lab.up(LabSpec(name="try", nodes=2)) as lab:
    pod = lab.node("n1").add_pod("a")
    """

    def __init__(self, spec: LabSpec) -> None:
        self.spec = spec
        self.layout = LabLayout(spec.name)

    @classmethod
    @usual_umask()
    def create(
        cls, spec: LabSpec, progress: Progress = lambda _: None, *, detached: bool = False
    ) -> Lab:
        """Creates underlay, nodes and directories, but starts no service. After a
        failure nothing is left."""
        require_rights()
        layout = LabLayout(spec.name)
        ensure_executable()
        cls._remove_abandoned(progress)
        _make_root(DISK_ROOT)
        _make_root(RUN_ROOT)
        lab = cls(spec)
        has_two_addresses = Trait.SECOND_ADDRESS in spec.traits
        if layout.run_dir.exists():
            raise _already_there(spec.name)
        lab._check_free()
        lab._claim_name(detached)
        try:
            # Files of a lab that ended with a reboot.
            shutil.rmtree(layout.disk_dir, ignore_errors=True)
            progress(f"creating the underlay and {spec.nodes} nodes")
            underlay.create(layout)
            for node in lab.nodes():
                second = [node.layout.second_address] if has_two_addresses else []
                underlay.plug_in(layout, node.layout, first_addresses=second)
                node.create()
            if Trait.KUBERNETES in spec.traits:
                api_server.start(layout, [node.layout for node in lab.nodes()])
            interpreter.verify(lab.node("n1").enter(), services.GOSSIP)
        except BaseException:
            lab.down()
            raise
        return lab

    @classmethod
    def up(
        cls, spec: LabSpec, progress: Progress = lambda _: None, *, detached: bool = False
    ) -> Lab:
        """Creates a lab, starts all services and waits until pods can be added.

        After a failure nothing is left. Raises LabError.
        """
        lab = cls.create(spec, progress, detached=detached)
        try:
            lab.start(progress)
        except BaseException:
            lab.down()
            raise
        return lab

    @classmethod
    def open(cls, name: str = DEFAULT_NAME) -> Lab:
        """Finds a running lab. Raises LabError."""
        require_root()
        try:
            raw = json.loads((LabLayout(name).control_dir / "lab.json").read_text())
        except FileNotFoundError:
            raise LabError(f"there is no lab {name!r}; `weave-lab up --name {name}`") from None
        return cls(LabSpec(**raw))

    @staticmethod
    def names() -> list[str]:
        """The names of all running labs, sorted."""
        names = (path.parent.parent.name for path in RUN_ROOT.glob("*/.lab/lab.json"))
        return sorted(name for name in names if not name.startswith("."))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.down()

    @property
    def name(self) -> str:
        """The lab's name."""
        return self.spec.name

    def node(self, name: str) -> Node:
        """The node with this name. Raises LabError."""
        number = node_number(name)
        if number > self.spec.nodes:
            raise LabError(f"lab {self.name!r} has the nodes n1 to n{self.spec.nodes}, no {name}")
        return Node(
            layout=self.layout.node(number),
            traits=self.spec.traits,
            service_environment=self._environment(number),
            service_arguments=self.spec.arguments,
        )

    def nodes(self) -> list[Node]:
        """All nodes in order."""
        return [self.node(f"n{number}") for number in range(1, self.spec.nodes + 1)]

    def start(self, progress: Progress = lambda _: None) -> None:
        """Starts services that do not run, on all nodes, and waits until pods can be added."""
        progress("starting " + ", ".join(service.name for service in services.SERVICES))
        for node in self.nodes():
            node.launch()
        for node in self.nodes():
            for service in services.SERVICES:
                node.wait_serving(service)
        progress("waiting until pods can be added")
        for node in self.nodes():
            node.wait_ready()

    def cut(self, one: str, other: str) -> None:
        """Stops all underlay packets between two nodes. Idempotent."""
        underlay.cut(self.layout, *self._two(one, other))

    def heal(self, one: str, other: str) -> None:
        """Undoes `cut`. Idempotent."""
        underlay.heal(self.layout, *self._two(one, other))

    def cuts(self) -> list[tuple[str, str]]:
        """The pairs of nodes that are cut off from each other."""
        return underlay.cuts(self.layout)

    def namespaces(self) -> HeldNamespaces:
        """All network and mount namespaces of the lab, including those of pods.
        The caller must close it."""
        names = [self.layout.wire_netns, *(node.layout.netns for node in self.nodes())]
        paths = [NETNS_ROOT / name for name in names]
        for node in self.nodes():
            with contextlib.suppress(LabError, OSError):
                process = Path(f"/proc/{node.holder.pid}")
                paths.append(process / "ns" / "mnt")
                # The node's own /run, seen through its first process.
                paths.extend((process / "root/run/netns").iterdir())
        return HeldNamespaces(paths)

    def down(self) -> None:
        """Ends all processes and removes everything. Idempotent."""
        with self.namespaces() as namespaces:
            deadline = time.monotonic() + _GONE_TIMEOUT_S
            # This is repeated, because a process may have started another one in the meantime.
            while found := processes.inside(namespaces.numbers):
                processes.kill_all(found)
                if time.monotonic() > deadline:
                    raise LabError(f"processes of lab {self.name!r} keep appearing: {found[0]}")
            for node in self.nodes():
                node.reap()
            api_server.reap(self.layout)
            underlay.remove(self.layout, [node.layout for node in self.nodes()])
        # Containers of Docker and podman have namespaces of their own.
        processes.kill_all(processes.records(cgroups.members(self.name)))
        cgroups.remove(self.name)
        shutil.rmtree(self.layout.disk_dir, ignore_errors=True)
        # In one step: as long as its directory exists, a lab can be opened and removed.
        with contextlib.suppress(FileNotFoundError):
            self.layout.run_dir.rename(self._draft_dir)
        shutil.rmtree(self._draft_dir, ignore_errors=True)
        for root in (DISK_ROOT, RUN_ROOT):
            with contextlib.suppress(OSError):
                root.rmdir()

    @classmethod
    def _remove_abandoned(cls, progress: Progress) -> None:
        """Removes the labs whose owner has ended without removing them."""
        # Otherwise another process could have removed the lab already, and created a new one with
        # the same name.
        with owner.alone(RUN_ROOT.parent):
            for name in cls.names():
                if owner.is_gone(LabLayout(name).control_dir):
                    progress(f"removing lab {name!r}: the process that created it has ended")
                    cls.open(name).down()

    @property
    def _draft_dir(self) -> Path:
        """A directory that is not a lab yet, or no longer. No name of a lab begins with a dot."""
        return RUN_ROOT / f".{self.name}.{os.getpid()}"

    def _claim_name(self, detached: bool) -> None:
        """Publishes the lab in one step. From now on it can be removed."""
        control_dir = self._draft_dir / self.layout.control_dir.name
        control_dir.mkdir(parents=True)
        (control_dir / "lab.json").write_text(json.dumps(asdict(self.spec)))
        if not detached:
            owner.claim(control_dir)
        try:
            self._draft_dir.rename(self.layout.run_dir)
        except OSError:
            shutil.rmtree(self._draft_dir)
            raise _already_there(self.name) from None

    def _environment(self, number: int) -> dict[str, str]:
        others = [self.layout.node(n).address for n in range(1, self.spec.nodes + 1) if n != number]
        environment = {
            "KUBE_PEERS": " ".join(others),
            # gossip gets it, too, so that peers with another range are refused at once.
            "IPALLOC_RANGE": self.spec.address_range,
            "IPALLOC_INIT": f"consensus={self.spec.nodes}",
            "WEAVE_EXECUTABLE": str(host_executable()),
        }
        node = self.layout.node(number)
        if Trait.READ_ONLY_SYSCTLS in self.spec.traits:
            environment["WEAVE_PROC_SYS"] = str(service_view.HOST_SYSCTLS)
        if Trait.KUBERNETES in self.spec.traits:
            environment |= api_server.environment(node)
        elif Trait.SECOND_ADDRESS in self.spec.traits:
            environment["WEAVE_UNDERLAY_ADDRESS"] = node.address
        return environment | dict(self.spec.environment)

    def _two(self, one: str, other: str) -> tuple[NodeLayout, NodeLayout]:
        if one == other:
            raise LabError(f"{one} cannot be cut off from itself")
        return self.node(one).layout, self.node(other).layout

    def _check_free(self) -> None:
        for name in [self.layout.wire_netns, *(node.layout.netns for node in self.nodes())]:
            if (NETNS_ROOT / name).exists():
                raise LabError(
                    f"the network namespace {name} exists and does not belong to this lab;"
                    f" choose another --name or `ip netns delete {name}`"
                )


def _already_there(name: str) -> LabError:
    return LabError(
        f"a lab {name!r} exists; remove it with"
        f" `weave-lab down --name {name}` or choose another --name"
    )


def _make_root(path: Path) -> None:
    """Creates one of the two root directories. Refuses one that another user has created."""
    path.mkdir(mode=0o755, exist_ok=True)
    facts = path.lstat()
    if not stat.S_ISDIR(facts.st_mode) or facts.st_uid != 0 or facts.st_mode & 0o022:
        raise LabError(f"{path} must be a directory that only root can write; remove it")
