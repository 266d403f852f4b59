"""The labels that CRI-O 1.34.11 gave to the ports of two sandboxes."""

import pytest

from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.host_ports import Forward
from weave_router.features.host_ports.crio import Mapping

FIRST = "4a97e07446247e7a803929974838fbb00e3428b8cfd63747c458365885b78045"
SECOND = "11c165bbe739916b980c2ae61b0a1faae0a7fb3571a3c37255e48181208760e6"


@pytest.mark.parametrize(
    ("sandbox", "port", "label"),
    [
        (FIRST, ("tcp", "0.0.0.0", 8080), b"LJHWW47GTLHGZHVK"),
        (SECOND, ("tcp", "0.0.0.0", 9090), b"KUBE-HP-3XJH4F5GDKH3EVE4"),
        (SECOND, ("tcp", "10.98.0.1", 9091), b"KUBE-HP-UQKSP7GA5SK5YJPB"),
        (SECOND, ("udp", "0.0.0.0", 9092), b"KUBE-HP-UIE4PMWC76YFCK6F"),
    ],
)
def test_mapping_is_only_of_its_own_sandbox(
    sandbox: str, port: tuple[str, str, int], label: bytes
) -> None:
    mapping = Mapping(Forward(*port, "10.244.0.2", 8080), label)

    keys = (AttachmentKey("weave", ContainerId(each), "eth0") for each in (FIRST, SECOND))

    assert [key.container_id for key in keys if mapping.is_of(key)] == [sandbox]
