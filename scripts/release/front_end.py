"""Gets the library of the web UI for a wheel, in the version that cli/front-end pins."""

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
_PINNED = _LOCK["packages"]["node_modules/lit-html"]
ARCHIVE = f"lit-html-{_PINNED['version']}.tgz"
_NAMES = {"package/lit-html.js": "lit-html.js", "package/LICENSE": "lit-html.LICENSE"}


def fetch() -> dict[str, bytes]:
    """The library and its licence. Raises ValueError if the archive is not the pinned one."""
    packed = download()
    digest = base64.b64encode(hashlib.sha512(packed).digest()).decode()
    if f"sha512-{digest}" != _PINNED["integrity"]:
        raise ValueError(f"{ARCHIVE} does not have the hash in cli/front-end/npm-shrinkwrap.json")
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        return {_NAMES[name]: file.read() for name in _NAMES if (file := archive.extractfile(name))}


def download() -> bytes:
    """The archive. npm is preferred, because it knows the user's registry and credentials."""
    if npm := shutil.which("npm"):
        command = [npm, "pack", "--silent", "--prefer-offline", f"lit-html@{_PINNED['version']}"]
        with tempfile.TemporaryDirectory() as folder:
            subprocess.run(command, cwd=folder, stdout=subprocess.DEVNULL, check=True, timeout=120)
            return Path(folder, ARCHIVE).read_bytes()
    registry = (os.environ.get("NPM_CONFIG_REGISTRY") or "https://registry.npmjs.org").rstrip("/")
    with urllib.request.urlopen(f"{registry}/lit-html/-/{ARCHIVE}", timeout=30) as answer:  # noqa: S310
        return bytes(answer.read())


def write(folder: Path) -> None:
    """Writes the library and its licence into a folder."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in fetch().items():
        (folder / name).write_bytes(content)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
