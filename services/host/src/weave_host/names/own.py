"""The names of this host: those of its containers, with the changes that the user made."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator

from weave.host.v1.state_pb2 import Name
from weave.router.v1.router_pb2 import Attachment
from weave_host import codec
from weave_host.containers import Containers
from weave_host.core.addresses import bare, family
from weave_host.core.names import MAX_NAMES, NO_PROJECT, UNKNOWN_PROJECT, Claim, Entry, qualified
from weave_model.attachment import DOCKER, NODE_CONTAINER_ID, PODMAN
from weave_model.errors import Absent, Exhausted, Invalid
from weave_model.subnets import origin_of, subnets_of

# A name and an address.
Pairs = set[tuple[str, str]]


class OwnNames:
    """The empty key and the empty container stand for the names without a container."""

    def __init__(self, containers: Containers, domain: str) -> None:
        self._containers = containers
        self._domain = domain

    def entries(self) -> list[Entry]:
        """All names, in a stable order."""
        return sorted(e for key in ("", *self._containers.attached) for e in self._entries(key))

    def claims(self) -> list[Claim]:
        """Those of both engines, in a stable order."""
        stored = self._containers.details[""]
        return sorted(set(codec.read_claims([*stored.docker_claims, *stored.podman_claims])))

    def id_of(self, key: str) -> str:
        """The id of an attachment's container. Empty until Docker has told it."""
        found = self._attachment(key)
        origin = origin_of(found.key)
        return found.workload.uid if origin.network == DOCKER else origin.container_id

    def project(self, key: str) -> int:
        """The Compose project of an attachment. It is unknown until its engine has told it."""
        has_engine = origin_of(self._attachment(key).key).network in (DOCKER, PODMAN)
        return self._containers.details[key].project or (
            UNKNOWN_PROJECT if has_engine else NO_PROJECT
        )

    def ends(self, key: str) -> dict[str, str]:
        """The addresses of an attachment, each with its isolated subnet or an empty text."""
        subnets = {family(s): s for s in map(str, subnets_of(self._attachment(key).key.network))}
        return {each: subnets.get(family(each), "") for each in self._addresses(key)}

    def add(self, container: str, name: str, addresses: Collection[str]) -> None:
        """See Host.AddName. Raises DomainError."""
        for key in self._keys(container):
            names = [name] if name else self._names(key)
            new = {(n, a) for n in names for a in (*addresses, *self._addresses(key))}
            if not new:
                raise Invalid("give a name with -h, and an address or a container")
            if len(self.entries()) + len(new - self._current(key)) > MAX_NAMES:
                raise Exhausted(f"a host may have {MAX_NAMES} names: remove some")
            self._set(key, self._current(key) | new)

    def remove(self, container: str, name: str, addresses: Collection[str]) -> Pairs:
        """See Host.RemoveName. Returns what it has removed. Raises DomainError."""
        if not (container or name or addresses):
            raise Invalid("give a name with -h, an address or a container")
        removed: Pairs = set()
        for key in self._keys(container) if container else ("", *self._containers.attached):
            now = self._current(key)
            gone = {(n, a) for n, a in now if name in ("", n) and (not addresses or a in addresses)}
            if gone:
                self._set(key, now - gone)
                removed |= gone
        return removed

    def _entries(self, key: str) -> Iterator[Entry]:
        ends, first = self.ends(key), self._names(key)[:1]
        # On a host with 0.4.0, all projects would accept an entry of an unknown project.
        container, project = self.id_of(key)[:12], self.project(key) or NO_PROJECT
        for name, address in self._current(key):
            is_primary = name in first and address in ends
            yield Entry(name, address, container, project, ends.get(address, ""), is_primary)

    def _keys(self, word: str) -> list[str]:
        if not word:
            return [""]
        attached = self._containers.attached
        keys = [key for key in attached if word in (self.id_of(key), *self._aliases(key)[:1])]
        keys = keys or [key for key in attached if self.id_of(key).startswith(word)]
        if not keys:
            raise Absent(f"{word} is neither an address nor a container that `weave ps` lists")
        if len(set(map(self.id_of, keys))) > 1:
            raise Invalid(f"{word} matches more than one container")
        # The host has a second address, only for multicast.
        return keys[:1] if self.id_of(keys[0]) == NODE_CONTAINER_ID else keys

    def _current(self, key: str) -> Pairs:
        details = self._containers.details[key]
        return (self._automatic(key) - _pairs(details.removed)) | _pairs(details.added)

    def _set(self, key: str, wanted: Pairs) -> None:
        details, given = self._containers.details[key], self._automatic(key)
        for field, pairs in ((details.added, wanted - given), (details.removed, given - wanted)):
            del field[:]
            field.extend(Name(name=name, address=address) for name, address in sorted(pairs))

    def _automatic(self, key: str) -> Pairs:
        return {(name, address) for name in self._names(key) for address in self._addresses(key)}

    def _names(self, key: str) -> list[str]:
        names = []
        # `weave attach` also takes process ids and paths.
        is_of_engine = bool(self._containers.details[key].aliases)
        for alias in self._aliases(key):
            with contextlib.suppress(ValueError):
                if is_of_engine or not alias.isdigit():
                    names.append(qualified(alias, self._domain))
        return names

    def _aliases(self, key: str) -> list[str]:
        return list(self._containers.details[key].aliases) or [self._attachment(key).workload.name]

    def _addresses(self, key: str) -> list[str]:
        return list(map(bare, self._attachment(key).addresses))

    def _attachment(self, key: str) -> Attachment:
        return self._containers.attached[key].attachment if key else Attachment()


def _pairs(names: Iterable[Name]) -> Pairs:
    return {(each.name, each.address) for each in names}
