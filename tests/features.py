"""Runs the tests of one feature in all tiers. features.toml says which those are.

python -m tests.features NAME [--list] [PYTEST_ARGUMENT...]
"""

import argparse
import fnmatch
import functools
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[1]
_TABLE = tomllib.loads((ROOT / "tests/features.toml").read_text())
FEATURES, PROMISES = _TABLE["features"], _TABLE["promises"]
EACH_PUSH = [*PROMISES.values(), *(e for f in FEATURES.values() for e in f["each_push"])]
PATHS_OF_EACH_PUSH = sorted({entry.partition("::")[0] for entry in EACH_PUSH})
_IN_A_VIRTUAL_MACHINE = "tests/debian_kernel/"
# Simulations keep the processors busy, and the table of disturbances needs them idle.
_APART = "tests/sim", "tests/disturbances/"


def is_within(test_id, entry):
    """Whether an entry of `each_push` names this test, its module or one of its folders."""
    return test_id == entry or test_id.startswith((f"{entry}/", f"{entry}::", f"{entry}["))


@functools.cache
def all_modules():
    tops = "charts", "cli", "lab", "libs", "services", "tests"
    paths = (path for top in tops for path in (ROOT / top).rglob("test_*.py"))
    return sorted(str(path.relative_to(ROOT)) for path in paths)


def modules_of(name):
    feature = FEATURES[name]
    named = (entry.partition("::")[0] for entry in feature["each_push"])
    patterns = f"tests/lab/{name}/*", *feature["tests"], *named
    return sorted({path for each in patterns for path in fnmatch.filter(all_modules(), each)})


def commands_of(name, pytest_arguments=()):
    def below(folders):
        return [path for path in modules_of(name) if path.startswith(folders)]

    emulated, apart = below(_IN_A_VIRTUAL_MACHINE), below((_IN_A_VIRTUAL_MACHINE, *_APART))
    pytest = sys.executable, "-m", "pytest", *pytest_arguments
    commands = [[*pytest, *(path for path in modules_of(name) if path not in apart)]]
    commands += [[*pytest, "--timeout=900", *below(each)] for each in _APART if below(each)]
    if emulated:
        commands.append(["make", "test-debian-kernel", f"TESTS={' '.join(emulated)}"])
    return commands + [["make", *shlex.split(each)] for each in FEATURES[name].get("make", ())]


def main():
    parser = argparse.ArgumentParser(prog="make test-feature", allow_abbrev=False)
    parser.add_argument("name", metavar="NAME", choices=FEATURES)
    parser.add_argument("--list", action="store_true", help="only print the commands")
    options, pytest_arguments = parser.parse_known_args()
    failed = []
    for command in commands_of(options.name, pytest_arguments):
        print(shlex.join(command), flush=True)
        if not options.list and subprocess.run(command, cwd=ROOT, check=False).returncode:
            failed.append(f"failed: {shlex.join(command)}")
    sys.exit("\n".join(failed) or None)


if __name__ == "__main__":
    main()
