"""Which seeds have run, in a file: so a long run can be stopped at any time and continue later."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

CORE = ("services/ipam/src/weave_ipam/core", "libs/model/src", "tests/sim_ipam")
# A changed version continues with the series of an earlier one if the first histories are the same.
COMPARED = 60
# A write after each seed would take a twentieth of the time.
SAVED_EVERY = 100


@dataclass(slots=True)
class Series:
    """The results of many seeds, for one version of the core and of the simulation."""

    commit: str
    operations: int
    first: int
    done: int = 0
    # The broken invariant of each failed seed.
    failed: dict[str, str] = field(default_factory=dict)
    # The digests of the first histories.
    digests: list[str] = field(default_factory=list)
    # The number of seeds that earlier versions have run. Their first histories were the same.
    earlier: dict[str, int] = field(default_factory=dict)

    @property
    def versions(self) -> dict[str, int]:
        """The number of seeds that each version has run."""
        return {**self.earlier, self.commit: self.done - sum(self.earlier.values())}


class Record:
    """The file with the results. Another version runs all seeds again, unless it behaves in the
    same way.
    """

    def __init__(self, path: Path | None, commit: str, operations: int, first: int) -> None:
        self._path = path
        stored = json.loads(path.read_text()) if path is not None and path.exists() else []
        self._all = [Series(**each) for each in stored]
        begun = (commit, operations, first)
        fitting = (s for s in self._all if (s.commit, s.operations, s.first) == begun)
        self.series = next(fitting, None) or Series(*begun)
        if self.series not in self._all:
            self._all.append(self.series)

    @property
    def is_kept(self) -> bool:
        """Whether there is a file."""
        return self._path is not None

    def rest(self, seeds: int) -> range:
        """Returns those of the first `count` seeds that have not run yet."""
        first = self.series.first
        return range(first + min(self.series.done, seeds), first + seeds)

    def join(self) -> None:
        """Goes on with the series of an earlier version if the first histories are the same.

        A series with a failed seed never continues. The repair may change only rare histories.
        """
        series = self.series
        same = [
            other
            for other in self._all
            if (other.operations, other.first) == (series.operations, series.first)
            and other.digests == series.digests
            and other.done > series.done
            and not other.failed
        ]
        if len(series.digests) == COMPARED and same:
            longest = max(same, key=lambda other: other.done)
            series.done, series.earlier = longest.done, longest.versions

    def add(self, seed: int, fault: str, digest: str = "") -> None:
        """Records the next seed. If `fault` is empty, no invariant broke."""
        assert seed == self.series.first + self.series.done
        self.series.done += 1
        if digest and len(self.series.digests) < COMPARED:
            self.series.digests.append(digest)
        if fault:
            self.series.failed[str(seed)] = fault
        if fault or self.series.done % SAVED_EVERY == 0:
            self.save()

    def save(self) -> None:
        """Writes the file, if there is one."""
        if self._path is not None:
            new = self._path.with_suffix(".new")
            new.write_text(json.dumps([asdict(series) for series in self._all], indent=1) + "\n")
            new.replace(self._path)


def commit_of(paths: Sequence[str] = CORE) -> str:
    """The last commit that changed them. A plus means that there are later changes."""

    def git(*command: str) -> str:
        done = subprocess.run(["git", *command], capture_output=True, text=True, check=True)
        return done.stdout.strip()

    inside = [f":/{path}" for path in paths]
    last = git("log", "-1", "--format=%h", "--", *inside)
    return last + ("+" if git("status", "--porcelain", "--", *inside) else "")
