"""The processes of an agent do not keep modules that they need only rarely (docs/adr/0026)."""

import subprocess
import sys

import pytest

RARE = {"cryptography.x509", "prometheus_client", "opentelemetry", "redis"}
FAST_PATH = "weave_router.features.fast_path.kernel.programs"
GOSSIP = """
import weave_gossip.kubernetes.cluster
from weave_gossip.network.link.credentials import make_credentials
make_credentials("secret", "", "name")
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("package", "start", "also_rare"),
    [
        ("weave_gossip", GOSSIP, {"msgspec", "uuid"}),
        ("weave_ipam", "", {"msgspec"}),
        ("weave_router", "", {"msgspec", "pyroute2", FAST_PATH}),
        ("weave_npc", "", {"pyroute2", "yaml"}),
        ("weave_cni_shim", "", {"msgspec"}),
        ("weave_cli.sidecar", "", {"msgspec"}),
    ],
    ids=lambda value: value if str(value).startswith("weave") else "",
)
def test_start_imports_no_module_for_rare_work(package, start, also_rare):
    code = f"import sys, {package}.__main__\n{start}\nprint(*sys.modules)"

    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()

    assert (RARE | also_rare).intersection(loaded) == set()
