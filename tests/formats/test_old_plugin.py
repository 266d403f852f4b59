"""The file in which cni-shim names the plugin of an old network for the host executable."""

from weave_cni_shim.host.migration import SwitchedConflist

SAMPLE = b'flannel\n{"type": "flannel", "name": "cbr0"}\n'


def test_file_has_the_bytes_of_format_1(tmp_path):
    (tmp_path / "10-flannel.conf").write_text('{"type":"flannel","name":"cbr0"}')

    SwitchedConflist(tmp_path, tmp_path, "{}", lambda: None, chain=tuple, begins=True)

    assert (tmp_path / "old-plugin-1").read_bytes() == SAMPLE
