"""The ConfigMap with the chart values that apply without a restart, in a lab's API server."""

import contextlib

from tests.lab.faults.scene import request

VARIABLES = {"WEAVE_LIVE_SETTINGS": "kube-system/weave-net-settings"}
_FOLDER = "/api/v1/namespaces/kube-system/configmaps"
_DEFAULTS = {
    "egress": "",
    "nameServers": "kube-system/kube-dns,169.254.20.10",
    "staging": "false",
    "record": "",
}


def put(lab, **data):
    """Other keys get their defaults."""
    metadata = {"namespace": "kube-system", "name": "weave-net-settings"}
    item = {"metadata": metadata, "data": _DEFAULTS | data}
    with contextlib.suppress(AssertionError):
        return request(lab.node("n2"), "POST", _FOLDER, item)
    return request(lab.node("n2"), "PUT", f"{_FOLDER}/weave-net-settings", item)


def delete(lab):
    request(lab.node("n2"), "DELETE", f"{_FOLDER}/weave-net-settings")
