"""Lists by `kubectl get --raw`. The suites with a real cluster use them in each command."""

import json
from urllib.parse import parse_qs, urlsplit

import pytest

from weave_cli.sources import raw_lists

CONFIG = {
    "current-context": "plain",
    "contexts": [{"name": each, "context": {"cluster": each}} for each in ("plain", "proxied")],
    "clusters": [
        {"name": "plain", "cluster": {"server": "https://192.0.2.1:6443/"}},
        {"name": "proxied", "cluster": {"server": "https://example.com/k8s/clusters/c-1"}},
    ],
}


@pytest.mark.parametrize(
    ("context", "cluster", "server", "is_possible"),
    [
        ("", "", "", True),
        ("proxied", "", "", False),
        ("", "proxied", "", False),
        ("", "", "https://example.com/one", False),
        ("", "", "example.com/one", False),
        ("unknown", "", "", False),
    ],
)
def test_server_behind_a_path_is_not_asked_raw(context, cluster, server, is_possible):
    assert raw_lists.is_possible(json.dumps(CONFIG), context, cluster, server) is is_possible


def test_all_pages_are_read_and_look_as_kubectl_prints_them():
    asked = []

    def get(path):
        asked.append((urlsplit(path).path, parse_qs(urlsplit(path).query)))
        metadata = {"name": str(len(asked)), "managedFields": []}
        rest = {} if len(asked) > 1 else {"continue": "a+b="}
        return json.dumps({"kind": "PodList", "metadata": rest, "items": [{"metadata": metadata}]})

    found = raw_lists.read(get, "pods", "a/b", "app in (x,y)", "")

    assert found == [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": n}} for n in "12"]
    query = {"labelSelector": ["app in (x,y)"], "limit": ["1000"], "continue": ["a+b="]}
    assert asked[1] == ("/api/v1/namespaces/a%2Fb/pods", query)
