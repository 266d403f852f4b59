"""Pushes the image of this build for several architectures, and its chart, to a registry.

The image is REGISTRY/weave-net, and the chart oci://REGISTRY/charts/weave-net. The plain manifests
are written to build/publish. Log in first, with `buildah login` and `helm registry login`.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import time

from scripts.release.build_version import build_version
from scripts.release.chart import PublishedImage, write_charts
from scripts.release.versions import ROOT

FOLDER = ROOT / "build" / "publish"
ARCHITECTURES = ("amd64", "arm64")
# Without a dot or a port, runtimes would take the first part for a user of Docker Hub.
_REGISTRY = re.compile(r"(localhost|[\w-]+(\.[\w-]+)+|[\w.-]+:\d+)(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("registry", help="such as registry.example.com/network")
    parser.add_argument("--arch", action="append", choices=ARCHITECTURES, help="default: both")
    parser.add_argument("--plain-http", action="store_true", help="the registry has no TLS")
    options = parser.parse_args()
    registry = options.registry.removeprefix("oci://").rstrip("/")
    if not _REGISTRY.fullmatch(registry):
        parser.error("REGISTRY must be a host with an optional lowercase path: example.com/network")
    try:
        publish(registry, options.arch or list(ARCHITECTURES), is_plain=options.plain_http)
    except subprocess.CalledProcessError as error:
        sys.stderr.write(f"publish: {' '.join(error.cmd[:3])} has failed\n")
        return 1
    return 0


def publish(registry: str, architectures: list[str], *, is_plain: bool) -> None:
    """The chart comes last, so it never names an image that is missing."""
    helm = shutil.which("helm") or _run(sys.executable, "-m", "tests.k8s.binaries", "helm")
    _run("scripts/install-debian-packages", "image")
    version = build_version()
    images = [built(version, each) for each in architectures]
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    repository, digest = f"{registry}/weave-net", FOLDER / "digest"
    index = _run("buildah", "manifest", "create", f"weave-net-index:{os.getpid()}")
    try:
        for image in images:
            _run("buildah", "manifest", "add", index, f"containers-storage:{image}")
        options = ["--all", "--quiet", f"--digestfile={digest}", f"--tls-verify={not is_plain}"]
        _run("buildah", "manifest", "push", *options, index, f"docker://{repository}:{version}")
    finally:
        _run("buildah", "manifest", "rm", index)
    write_charts(version, FOLDER, int(time.time()), PublishedImage(repository, digest.read_text()))
    for manifest in list(FOLDER.glob("*.yaml")):
        manifest.rename(FOLDER / manifest.name.replace(f"-{version}", ""))
    charts = f"oci://{registry}/charts"
    _run(helm, "push", str(FOLDER / f"weave-net-{version}.tgz"), charts, f"--plain-http={is_plain}")
    print(f"{repository}:{version}@{digest.read_text()} ({', '.join(architectures)})")
    print(f"helm install weave-net {charts}/weave-net --version {version} -n kube-system")
    print(f"kubectl apply -f {FOLDER.relative_to(ROOT)}/weave-net.yaml")


def built(version: str, architecture: str) -> str:
    """The local name of an image. One that `make release` or `make images` has built is used."""
    is_native = architecture == _run("buildah", "info", "--format", "{{.host.arch}}")
    name = f"localhost/weave-net:{version}{'' if is_native else f'-{architecture}'}"
    if name not in _run("buildah", "images", "--format", "{{.Name}}:{{.Tag}}").split():
        _run("scripts/build-images", ARCH=architecture, BUILDER="buildah")
    return name


def _run(*command: str, **variables: str) -> str:
    environment = os.environ | variables
    return subprocess.check_output(command, cwd=ROOT, env=environment, text=True).strip()


if __name__ == "__main__":
    sys.exit(main())
