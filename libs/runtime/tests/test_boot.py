from weave_runtime.lifecycle.boot import current_boot_id


def test_the_kernel_names_the_boot() -> None:
    assert current_boot_id() == current_boot_id() != ""
