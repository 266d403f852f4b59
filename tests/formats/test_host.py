"""The names and the state of plain hosts."""

import pytest

from tests.formats.recorded import each_sample
from weave_host import codec
from weave_host.containers import Containers
from weave_model.errors import Unsupported


@each_sample("host")
def test_names_and_state_are_read_and_written(sample):
    names, claims = codec.read_names(bytes.fromhex(sample["host"]["names"]))
    state = codec.read_state(bytes.fromhex(sample["host"]["state"]))

    assert [each[:3] for each in names] == [("shop.weave.local", "10.32.0.2", "c1")]
    assert state["weave-docker/c1/eth0"].ports[0].host_port == 8080
    assert codec.write_names(names, claims).hex() == sample["host"]["names"]
    assert codec.write_state(state).hex() == sample["host"]["state"]


def test_later_state_is_refused(tmp_path):
    (tmp_path / "containers").write_bytes(b"\x08\x02")

    with pytest.raises(Unsupported, match="version 2"):
        Containers(None, None, tmp_path)


def test_unreadable_state_is_kept(tmp_path):
    (tmp_path / "containers").write_bytes(b"\xff")

    assert not Containers(None, None, tmp_path).details
    assert (tmp_path / "containers.bad").read_bytes() == b"\xff"
