"""The fast path on the nodes of a cluster without services."""

import contextlib
from dataclasses import replace

from tests.kernel.cluster import cluster
from weave_router.features.fast_path.core import rules
from weave_router.features.fast_path.kernel.holder import HeldPrograms
from weave_router.testing.features import SHARES


@contextlib.contextmanager
def with_programs(size, programs, **options):
    """A cluster whose nodes have a `datapath`, which each change of their kernel invalidates."""
    with cluster(size, **options) as made, contextlib.ExitStack() as stack:
        for node in made.nodes:
            node.datapath = node.netns.call(lambda n=node: HeldPrograms(programs, n.kernel.nft))
            stack.callback(node.datapath.close)
            node.kernel.when_changed(node.datapath.invalidate)
        yield made


def prepare_node(node):
    """Gives a node the rules and settings for the programs."""
    node.inputs = replace(node.inputs, shares=(*SHARES, rules.SHARE))
    node.options(uplinks=("eth0",))
