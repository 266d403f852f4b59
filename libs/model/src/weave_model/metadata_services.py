"""Addresses at which clouds serve the credentials of a machine, besides the link-local ones."""

from weave_model.prefix import Prefix

_ADDRESSES = (
    "fd00:ec2::254",  # AWS
    "fd00:ec2::23",  # EKS Pod Identity
    "fd20:ce::254",  # Google Cloud
    "100.100.100.200",  # Alibaba Cloud
    "168.63.129.16",  # Azure, for the agent of the host
    "fd00:c1::a9fe:a9fe",  # Oracle Cloud
    "fd00:a9fe:a9fe::1",  # Akamai
)
METADATA_SERVICES = tuple(map(Prefix.parse, _ADDRESSES))
