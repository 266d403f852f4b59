"""Lets modules use one lab after each other."""

import contextlib

DUAL_STACK_RANGES = "10.32.0.0/12,fd00:32::/48"


@contextlib.contextmanager
def borrowed(lab):
    """The lab begins ready, and loses its pods at the end."""
    for node in lab.nodes():
        node.wait_ready()
    yield lab
    for node in lab.nodes():
        for pod in node.pods():
            node.delete_pod(pod.name)
