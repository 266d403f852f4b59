"""What counts as left behind by a lab."""

import subprocess
import sys

import pytest

from weave_lab.layout import LabLayout
from weave_lab.leftovers import Snapshot

pytestmark = pytest.mark.lab

LISTEN = """
import os, socket
os.mkdir("/run/weave")
with socket.socket(socket.AF_UNIX) as own:
    own.bind("/run/weave/other.sock")
    input("bound\\n")
"""


def test_a_socket_in_the_run_folder_of_another_mount_namespace_is_no_leftover():
    script = 'mount -t tmpfs none /run && exec "$0" -c "$1"'
    command = ["unshare", "--mount", "sh", "-c", script, sys.executable, LISTEN]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout.readline() == b"bound\n"

        found = Snapshot.take(LabLayout("t-none")).items

        other.communicate(b"\n")
    assert "socket /run/weave/other.sock" not in found
