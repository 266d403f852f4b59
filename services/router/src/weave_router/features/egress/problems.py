"""The kind of the problems of egress. A node without entries knows it, too."""

from weave_router.node.problems import FeatureKind

PROBLEM = FeatureKind("egress")
REMEDIES = {PROBLEM: "Run `weave status egress`, and correct the entry or its gateway nodes"}
