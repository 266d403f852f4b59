"""Files of a release that have the same bytes whenever and wherever they are made."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import tarfile
import uuid
from datetime import UTC, datetime
from pathlib import Path

_CHART_FILES = (
    *("Chart.yaml", "README.md", "values.yaml", "values.schema.json", "defaults.json"),
    *("monitoring/**/*", "templates/**/*"),
)


def pack_chart(chart: Path, time: int) -> bytes:
    """What `helm package` makes. Helm writes the current time into each package."""
    tar = io.BytesIO()
    with tarfile.open(fileobj=tar, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for path in sorted(path for pattern in _CHART_FILES for path in chart.glob(pattern)):
            if path.is_file():
                entry = tarfile.TarInfo(f"{chart.name}/{path.relative_to(chart)}")
                entry.size, entry.mode, entry.mtime = path.stat().st_size, 0o644, time
                archive.addfile(entry, io.BytesIO(path.read_bytes()))
    return gzip.compress(tar.getvalue(), mtime=0)


def settle_bill(bill: str, time: int) -> str:
    """A CycloneDX document with the given time and a serial number made from its content."""
    document = json.loads(bill)
    document["metadata"]["timestamp"] = datetime.fromtimestamp(time, UTC).isoformat()
    del document["serialNumber"]
    content = json.dumps(document, sort_keys=True)
    document["serialNumber"] = uuid.uuid5(uuid.NAMESPACE_OID, content).urn
    return json.dumps(document, indent=1, sort_keys=True) + "\n"


def checksums(folder: Path) -> str:
    """All files of the folder, in the form that `sha256sum --check` reads."""
    lines = []
    for path in sorted(folder.iterdir()):
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    return "".join(lines)
