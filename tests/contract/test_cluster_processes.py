"""The files of a test cluster outlive its processes, also a boot. Its teardown runs as root."""

from dataclasses import replace

from tests.k8s.control_plane import end, spawn
from weave_lab.processes import ProcessRecord


def test_end_spares_a_later_process_with_the_same_id(tmp_path):
    spawn(tmp_path / "log", tmp_path / "later", "sleep", "60")
    later = ProcessRecord.load(tmp_path / "later")
    replace(later, start_ticks=later.start_ticks - 1).save(tmp_path / "former")

    end(tmp_path / "former")
    assert later.is_alive

    end(tmp_path / "later")
    assert not later.is_alive
