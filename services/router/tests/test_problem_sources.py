"""Two checks with one source name would remove each other's problems from the status."""

import re
from collections import defaultdict
from pathlib import Path

import weave_router

NAME = re.compile(r'(?:problems\.(?:tell|self_check)\(\s*|^_SOURCE = )"([^"]+)"', re.MULTILINE)


def test_each_source_of_problems_belongs_to_one_module():
    modules = defaultdict(set)

    for path in Path(weave_router.__file__).parent.rglob("*.py"):
        for name in NAME.findall(path.read_text()):
            modules[name].add(path.name)

    assert modules["policies"] == {"policy_fallback.py"}
    assert {name: found for name, found in modules.items() if len(found) > 1} == {}
