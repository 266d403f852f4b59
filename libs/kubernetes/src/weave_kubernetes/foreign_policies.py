"""The policy kinds of Calico and Cilium, which weave-net does not enforce. No I/O."""

from __future__ import annotations

from typing import NamedTuple

from weave_kubernetes.answers import Object


class Resource(NamedTuple):
    """A kind of policy at the API server."""

    group: str
    version: str
    plural: str


# Staged policies enforce nothing, so they are left out. The group projectcalico.org has CRDs of its
# own, or it belongs to Calico's aggregated API server. That server shows the objects of
# crd.projectcalico.org once more, and answers 503 after its pods are gone.
CALICO = (
    Resource("crd.projectcalico.org", "v1", "globalnetworkpolicies"),
    Resource("crd.projectcalico.org", "v1", "networkpolicies"),
    Resource("projectcalico.org", "v3", "globalnetworkpolicies"),
    Resource("projectcalico.org", "v3", "networkpolicies"),
)
CILIUM = (
    Resource("cilium.io", "v2", "ciliumclusterwidenetworkpolicies"),
    Resource("cilium.io", "v2", "ciliumnetworkpolicies"),
)
# Calico 3.32 renamed the first to the second.
_OPERATOR_TIERS = ("allow-tigera", "calico-system")
_CALICO_NAMESPACES = ("calico-system", "calico-apiserver")


def counts(policy: Object) -> bool:
    """Whether an object of these resources may protect pods of the user.

    Those that Calico's operator makes for its own pods do not. A user can write to the operator's
    tier too, so the tier alone does not decide.
    """
    metadata, spec = policy["metadata"], policy.get("spec") or {}
    if spec.get("tier") not in _OPERATOR_TIERS:
        return True
    namespace, owners = metadata.get("namespace", ""), metadata.get("ownerReferences") or ()
    return not (
        namespace in _CALICO_NAMESPACES
        or namespace.startswith("tigera-")
        # It admits Calico's pods to the name servers, and passes all else on.
        or (namespace, metadata["name"]) == ("kube-system", f"{spec['tier']}.cluster-dns")
        or any(each.get("apiVersion", "").startswith("operator.tigera.io/") for each in owners)
    )
