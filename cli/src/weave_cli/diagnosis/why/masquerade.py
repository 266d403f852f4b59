"""Connections whose source this node translates. Policies on other nodes see the new source."""

from __future__ import annotations

from weave_cli.diagnosis.why.facts import Case, Place
from weave_cli.diagnosis.why.steps import Step, passes, stops
from weave_model.prefix import Prefix


def is_possible(case: Case) -> bool:
    """Whether the connection leads through a Service of this node to a pod of another one."""
    return case.translation is not None and case.destination.place is Place.REMOTE_POD


def new_source(case: Case) -> str:
    """The source with which packets reach a pod of another node. Empty: it stays the same."""
    if case.destination.place is not Place.REMOTE_POD:
        return ""
    if case.source.place is Place.POD:
        sent = case.trace.response.sent.source if case.trace else ""
        return "" if sent == case.source.bare else sent
    if is_possible(case) and case.source.place in (Place.OUTSIDE, Place.REMOTE_NODE):
        own = case.answers.router.overlay_addresses if case.answers.router else ()
        fitting = (each for each in own if Prefix.parse(each).family is case.source.address.family)
        return next(fitting, "").partition("/")[0]
    return ""


def step(case: Case, verdict: str, *, is_allowed: bool) -> Step:
    """What the policies of the destination say about the new source."""
    text = f"{verdict}; after a masquerade the client is {case.masqueraded_as}"
    if is_allowed:
        return passes("policies", text)
    if case.translation is None:
        advice = "Packets to pods need no masquerade: change the rule of this node that does it"
    elif case.source.place is Place.POD:
        problems = case.answers.router.problems if case.answers.router else ()
        known = (each.text.rstrip(".") for each in problems if each.kind == "cluster-range")
        advice = next(known, "") or (
            "Set clusterCIDR of kube-proxy to the range of pods, and turn masqueradeAll off."
            " Use the ClusterIP: kube-proxy also masquerades the clients of a NodePort"
        )
    else:
        advice = "Allow the addresses of the nodes, or set externalTrafficPolicy to Local"
    return stops("policies", text, advice)
