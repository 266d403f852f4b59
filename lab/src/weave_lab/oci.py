"""Writes an archive that containerd, Docker and podman load under the full names of the image.

    python -m weave_lab.oci SOURCE NAME... ARCHIVE

The source is an OCI layout, as buildah writes it, or an archive of `docker save`, whose layers are
compressed on the way. Tests use `write_archive`, which needs neither.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import sys
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeAlias

Object = dict[str, Any]
# Digest and content.
Blobs: TypeAlias = Iterable[tuple[str, bytes]]

_GZIP = b"\x1f\x8b"
_TYPES = {
    "manifest": "application/vnd.oci.image.manifest.v1+json",
    "config": "application/vnd.oci.image.config.v1+json",
    "layer": "application/vnd.oci.image.layer.v1.tar+gzip",
}


def write_archive(
    path: Path, name: str, files: Mapping[str, bytes], entrypoint: Sequence[str] = ()
) -> None:
    """Writes an image with one layer. `files` are executable. Their names are paths without the
    first slash."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for file, content in files.items():
            _add(archive, file, content, mode=0o755)
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Entrypoint": list(entrypoint), "Env": ["PATH=/usr/bin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{_digest(layer.getvalue())}"]},
    }
    path.parent.mkdir(parents=True, exist_ok=True)
    packed = gzip.compress(layer.getvalue(), compresslevel=1, mtime=0)
    _write(path, [name], *_image(_json(config), [packed]))


def _write(path: Path, names: Sequence[str], top: Object, blobs: Blobs) -> None:
    manifests = [
        {**top, "annotations": {**top.get("annotations", {}), "io.containerd.image.name": name}}
        for name in dict.fromkeys(names)
    ]
    files = {f"blobs/sha256/{digest}": blob for digest, blob in blobs}
    image = json.loads(files[_file_of(top)])
    # Docker's classic store reads only this list. podman needs it for more than one name.
    for_docker = {
        "Config": _file_of(image["config"]),
        "RepoTags": list(dict.fromkeys(names)),
        "Layers": [_file_of(layer) for layer in image["layers"]],
    }
    with tarfile.open(path, "w") as output:
        _add(output, "oci-layout", b'{"imageLayoutVersion":"1.0.0"}')
        _add(output, "index.json", _json({"schemaVersion": 2, "manifests": manifests}))
        _add(output, "manifest.json", _json([for_docker]))
        for file, blob in files.items():
            _add(output, file, blob)


def _file_of(descriptor: Object) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def _of_layout(layout: Path) -> tuple[Object, Iterator[tuple[str, bytes]]]:
    (top,) = json.loads((layout / "index.json").read_text())["manifests"]
    paths = sorted((layout / "blobs" / "sha256").iterdir())
    return top, ((path.name, path.read_bytes()) for path in paths)


def _of_docker(saved: Path) -> tuple[Object, Blobs]:
    with tarfile.open(saved) as archive:
        (image,) = json.loads(_member(archive, "manifest.json"))
        config = _member(archive, image["Config"])
        layers = [_compressed(_member(archive, layer)) for layer in image["Layers"]]
    return _image(config, layers)


def _image(config: bytes, layers: Sequence[bytes]) -> tuple[Object, Blobs]:
    """The descriptor of an image, and all its blobs."""
    manifest = _json(
        {
            "schemaVersion": 2,
            "mediaType": _TYPES["manifest"],
            "config": _descriptor("config", config),
            "layers": [_descriptor("layer", layer) for layer in layers],
        }
    )
    blobs = {_digest(blob): blob for blob in (manifest, config, *layers)}
    return _descriptor("manifest", manifest), blobs.items()


def _member(archive: tarfile.TarFile, name: str) -> bytes:
    # Follows the links by which Docker shares layers.
    found = archive.extractfile(name)
    if found is None:
        sys.exit(f"{name} is not a file of the archive")
    return found.read()


def _compressed(layer: bytes) -> bytes:
    return layer if layer.startswith(_GZIP) else gzip.compress(layer, compresslevel=6, mtime=0)


def _descriptor(kind: str, blob: bytes) -> Object:
    return {"mediaType": _TYPES[kind], "digest": f"sha256:{_digest(blob)}", "size": len(blob)}


def _digest(blob: bytes) -> str:
    return hashlib.sha256(blob).hexdigest()


def _json(content: Object | list[Object]) -> bytes:
    return json.dumps(content).encode()


def _add(archive: tarfile.TarFile, name: str, content: bytes, mode: int = 0o644) -> None:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(content), mode
    archive.addfile(entry, io.BytesIO(content))


def main() -> None:
    """The command line."""
    source, *names, archive = sys.argv[1:]
    path = Path(source)
    _write(Path(archive), names, *(_of_layout(path) if path.is_dir() else _of_docker(path)))


if __name__ == "__main__":
    main()
