"""Gets the libraries of the web UI for a wheel, in the versions that cli/front-end pins."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
from pathlib import Path

from scripts.release.versions import ROOT

_LOCK = json.loads((ROOT / "cli/front-end/npm-shrinkwrap.json").read_text())
# For each package, the wanted files with their names here.
PACKAGES = {
    "lit-html": {"lit-html.js": "lit-html.js", "LICENSE": "lit-html.LICENSE"},
    "@dagrejs/dagre": {"dist/dagre.esm.js": "dagre.js", "LICENSE": "dagre.LICENSE"},
}
FILES = [name for names in PACKAGES.values() for name in names.values()]


def fetch() -> dict[str, bytes]:
    """The libraries and their licences. Raises ValueError if an archive is not the pinned one."""
    found: dict[str, bytes] = {}
    for package, names in PACKAGES.items():
        packed = download(package)
        digest = base64.b64encode(hashlib.sha512(packed).digest()).decode()
        if f"sha512-{digest}" != _pinned(package)["integrity"]:
            lock = "cli/front-end/npm-shrinkwrap.json"
            raise ValueError(f"{address(package)} does not have the hash in {lock}")
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            files = {name: archive.extractfile(f"package/{path}") for path, name in names.items()}
            found |= {name: file.read() for name, file in files.items() if file}
    return found


def address(package: str) -> str:
    """The path of its archive in a registry."""
    return f"{package}/-/{package.rpartition('/')[2]}-{_pinned(package)['version']}.tgz"


def download(package: str) -> bytes:
    """The archive. npm is preferred, because it knows the user's registry and credentials."""
    if npm := shutil.which("npm"):
        wanted = f"{package}@{_pinned(package)['version']}"
        command = [npm, "pack", "--silent", "--prefer-offline", wanted]
        with tempfile.TemporaryDirectory() as folder:
            subprocess.run(command, cwd=folder, stdout=subprocess.DEVNULL, check=True, timeout=120)
            return next(Path(folder).glob("*.tgz")).read_bytes()
    registry = (os.environ.get("NPM_CONFIG_REGISTRY") or "https://registry.npmjs.org").rstrip("/")
    with urllib.request.urlopen(f"{registry}/{address(package)}", timeout=30) as answer:  # noqa: S310
        return bytes(answer.read())


def _pinned(package: str) -> dict[str, str]:
    return dict(_LOCK["packages"][f"node_modules/{package}"])


def write(folder: Path) -> None:
    """Writes the libraries and their licences into a folder."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in fetch().items():
        (folder / name).write_bytes(content)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
