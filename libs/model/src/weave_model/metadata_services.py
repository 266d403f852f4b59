"""Addresses at which clouds serve the credentials of a machine, besides the link-local ones."""

from weave_model.prefix import Prefix

# AWS: instance metadata and EKS Pod Identity. Google Cloud. Alibaba Cloud.
METADATA_SERVICES = tuple(
    map(Prefix.parse, ("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "100.100.100.200"))
)
