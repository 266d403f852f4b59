"""Runs the shell blocks of a page in docs."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from tests.k8s.binaries import find
from tests.k8s.cluster import ROOT


class Page:
    """A block has the name of its heading. `unused` are those that never succeeded."""

    def __init__(self, cluster, folder, name="migration.md", **variables):
        self._blocks = {}
        for section in (ROOT / "docs" / name).read_text().split("\n## "):
            if blocks := re.findall(r"```sh\n(.*?)```", section, re.DOTALL):
                self._blocks[section.partition("\n")[0].lstrip("0123456789. ")] = "".join(blocks)
        self.unused = set(self._blocks)
        self._folder = folder
        programs = (Path(sys.executable), find("kubectl"), find("helm"))
        self._variables = {
            **os.environ,
            "PATH": ":".join([*(str(each.parent) for each in programs), os.environ["PATH"]]),
            "KUBECONFIG": str(cluster.kubeconfig),
            **variables,
        }

    def take(self, heading):
        """The commands, for a caller that runs them elsewhere."""
        print(f"\n== {time.strftime('%T')} {heading}")
        self.unused.discard(heading)
        return self._blocks[heading]

    def run(self, heading, status=0, **variables):
        print(f"\n== {time.strftime('%T')} {heading} {variables}")
        output = self.shell(self._blocks[heading], status, **variables)
        print(output)
        if not status:
            self.unused.discard(heading)
        return output

    def shell(self, commands, status=0, **variables):
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", commands],
            cwd=self._folder,
            env=self._variables | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            timeout=600,
        )
        assert done.returncode == status, done.stdout
        return done.stdout
