"""Objects of a cluster that migrates, as kubectl lists them."""

import base64
import json

from weave_kubernetes.migration import ANNOTATION, LABEL


def item(name, namespace="kube-system", **fields):
    return {"metadata": {"name": name, "namespace": namespace}, **fields}


def env(**values):
    return [
        {"name": name, "value" if isinstance(value, str) else "valueFrom": value}
        for name, value in values.items()
    ]


def daemonset(name, *containers, volumes=(), ready=2):
    spec = {"template": {"spec": {"containers": containers, "volumes": volumes}}}
    return item(name, spec=spec, status={"desiredNumberScheduled": 2, "numberReady": ready})


def weave_net(**values):
    router = {"image": "weaveworks/weave-kube:2.8.1", "env": env(**values)}
    return daemonset("weave-net", router, {"image": "weaveworks/weave-npc:2.8.1"})


def flannel(settings, args=("--ip-masq",), beside=(), **values):
    volumes = [{"configMap": {"name": "cfg"}}]
    agent = {"image": "flannel/flannel:v0.26", "args": args, "env": env(**values)}
    return {
        "daemonsets": [daemonset("flannel", *beside, agent, volumes=volumes)],
        "configmaps": [item("cfg", data={"net-conf.json": json.dumps(settings)})],
    }


def vxlan(**backend):
    return {"Network": "10.244.0.0/16", "Backend": {"Type": "vxlan", **backend}}


def secret(**values):
    data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
    return [item("s", data=data)]


def agents(old="10.32.0.0/12", ready=2):
    values = env(WEAVE_MIGRATION_FROM=old, IPALLOC_RANGE="10.16.0.0/12")
    gossip = {"image": "weave-net", "command": ["python3", "-m", "weave_gossip"], "env": values}
    return daemonset("weave-next", gossip, ready=ready)


def node(name, state="", label="", address="172.16.0.1", version="v1.31.2", ready="True", **info):
    metadata = {"name": name, "labels": {LABEL: label}, "annotations": {ANNOTATION: state}}
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": ready}],
        "nodeInfo": {"kubeletVersion": version, **info},
    }
    return {"metadata": metadata, "status": status}


def pod(name, address, on="a", **values):
    spec = {"nodeName": on, "containers": [{"env": env(**values)}]}
    return item(name, "shop", spec=spec, status={"podIP": address})


def proxy(**settings):
    return [item("kube-proxy", data={"config.conf": json.dumps(settings)})]


def policy(**spec):
    return [item("db", "shop", kind="NetworkPolicy", spec=spec)]


def block(cidr, *excepted):
    return {"ipBlock": {"cidr": cidr, "except": list(excepted)}}


def prose(text):
    return text.replace("\n#   ", " ")
