"""The preflight and the choice of the pod CIDR read these options of gossip."""

from __future__ import annotations

from dataclasses import dataclass

from weave_model.options import option
from weave_model.prefix import Prefix
from weave_model.usable import parse_range
from weave_runtime.filesystem.cluster_ranges import RangeOptions
from weave_runtime.lifecycle.options import CommonOptions


@dataclass(frozen=True, kw_only=True)
class InstallOptions(CommonOptions, RangeOptions):
    """gossip's options inherit from these."""

    ipalloc_range: tuple[Prefix, ...] = option(
        (),
        env="IPALLOC_RANGE",
        parse=parse_range,
        help="address ranges for pods, one per family",
    )
    first_range: tuple[Prefix, ...] = option(
        (),
        parse=parse_range,
        help="with --range-from-cluster: replaces the pod CIDR at a first install",
    )
    migration_from: tuple[Prefix, ...] = option(
        (), parse=parse_range, help="pod CIDRs of an old network, which cause no warnings"
    )
    # The mesh needs these two as well, so gossip declares their flags.
    kube_node: str = ""
    coordination: str = ""
