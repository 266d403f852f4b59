"""The archives that `ctr images import` reads."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import tarfile
from pathlib import Path

from weave_lab.oci import write_archive


def test_write_image_describes_each_blob_by_its_digest(tmp_path: Path) -> None:
    write_archive(
        tmp_path / "image.tar", "localhost/tool:1", {"bin/tool": b"program"}, ["/bin/tool"]
    )

    with tarfile.open(tmp_path / "image.tar") as archive:
        content = {name: archive.extractfile(name) for name in archive.getnames()}
        files = {name: file.read() for name, file in content.items() if file}
    blobs = {name.rpartition("/")[2]: data for name, data in files.items() if "/" in name}
    assert blobs == {hashlib.sha256(data).hexdigest(): data for data in blobs.values()}
    (top,) = json.loads(files["index.json"])["manifests"]
    assert top["annotations"] == {"io.containerd.image.name": "localhost/tool:1"}
    manifest = json.loads(blobs[top["digest"][7:]])
    config = json.loads(blobs[manifest["config"]["digest"][7:]])
    (for_docker,) = json.loads(files["manifest.json"])
    assert for_docker["RepoTags"] == ["localhost/tool:1"]
    assert json.loads(files[for_docker["Config"]]) == config
    assert for_docker["Layers"] == [f"blobs/sha256/{manifest['layers'][0]['digest'][7:]}"]
    layer = gzip.decompress(blobs[manifest["layers"][0]["digest"][7:]])
    assert config["config"]["Entrypoint"] == ["/bin/tool"]
    assert config["rootfs"]["diff_ids"] == [f"sha256:{hashlib.sha256(layer).hexdigest()}"]
    with tarfile.open(fileobj=io.BytesIO(layer)) as unpacked:
        assert unpacked.getmember("bin/tool").mode == 0o755
