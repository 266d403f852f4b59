"""Answers of CoreDNS that reach their pod through an encrypted tunnel, and through a relay."""

import pytest

from tests.lab.encryption import encrypted_lab
from tests.lab.faults.scene import launch_npc
from tests.lab.kubernetes import Cluster
from tests.lab.spaces import underlay
from tests.outside import resolvers, sites
from tests.outside.test_names import (
    RANGES,
    SERVICE,
    VARIABLES,
    Scene,
    failed,
    in_both_families,
    new_name,
    passed,
    records,
)
from weave_lab import Lab, LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


def check_names(scene):
    for server in SERVICE.values():
        for count in (1, 100):
            name, other = new_name(), new_name("example.com")
            allowed, forbidden = in_both_families(count), in_both_families(1, sites.FORBIDDEN)
            with scene.serving(records(name, allowed) + records(other, forbidden)):
                assert scene.connect(name, server=server) == passed(allowed)
                assert scene.connect(other, server=server) == failed(forbidden)


def test_first_packet_passes_with_encryption_and_behind_a_relay(tmp_path):
    secret = {"WEAVE_PASSWORD": "the secret of a test with names", **encrypted_lab.WITH_SLEEVE}
    spec = LabSpec("t-names-secret", 3, RANGES, VARIABLES | secret, host="kubernetes")
    with Lab.create(spec) as lab, sites.serving(underlay(lab)):
        n1, n2, n3 = lab.nodes()
        with encrypted_lab.sleeve(n1), encrypted_lab.sleeve(n2), encrypted_lab.sleeve(n3):
            launch_npc(lab)
            lab.start()
            encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
            scene = Scene(Cluster(lab), resolvers.Clients(tmp_path))
            check_names(scene)

            lab.cut("n1", "n2")
            scene.wait_until_enforced()
            check_names(scene)
