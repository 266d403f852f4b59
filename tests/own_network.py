"""A pytest plugin that gives each worker a network namespace with nothing but a loopback.

The workers then share no port and no list of sockets. No test can download anything there, so
`python -m tests.downloads` runs first.
"""

import subprocess

from weave_lab import syscalls


def pytest_addoption(parser):
    parser.addoption("--own-network", action="store_true", help="as root, isolate each worker")


def pytest_configure(config):
    """Only later threads follow into the namespace, so this precedes the imports of the tests."""
    if not config.getoption("--own-network"):
        return
    try:
        syscalls.unshare(syscalls.CLONE_NEWNET)
    except PermissionError:
        # A user's workers stay on one loopback, where `tests.ports` keeps their ports apart.
        return
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
