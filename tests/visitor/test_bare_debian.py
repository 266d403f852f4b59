"""Our installs with the real apt, and our C parts with the compilers, of a bare Debian 13."""

import pytest

from tests.visitor.machine import USER, machine
from tests.visitor.packages import add_package, add_stand_ins_of_docker, enabled, installed, running
from weave_runtime.compiled import SOURCES

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.nightly, pytest.mark.timeout(900)]
INSTALL = "scripts/install-debian-packages"


@pytest.fixture(scope="module")
def debian():
    with machine("trixie") as made:
        add_stand_ins_of_docker(made)
        yield made


@pytest.mark.parametrize(
    ("target", "cause"),
    [("demo", "sudo make demo"), ("e2e", "sudo"), ("images", "No container engine")],
)
def test_user_is_told_what_is_missing_before_any_work(debian, target, cause):
    done = debian.run(f"make -s {target}", USER)

    said, _of_make = done.stdout.splitlines()
    assert cause in said
    assert debian.sh("git status --porcelain --ignored", USER) == ""


def test_demo_refuses_the_root_of_a_small_user_namespace(debian):
    done = debian.run("unshare -Urnm make demo", USER)

    said, _of_make = done.stdout.splitlines()
    assert "This root may not" in said


def test_missing_python_is_named_before_any_install(debian):
    before = installed(debian)

    done = debian.run("make demo PYTHON=python3.10")

    assert done.stdout.startswith("Python 3.15 or later")
    assert installed(debian) == before


def test_conflict_with_docker_changes_nothing(debian):
    before = installed(debian)

    done = debian.run(f"{INSTALL} system")

    assert done.returncode == 1
    assert "apt would remove docker-ce containerd.io" in done.stdout
    assert installed(debian) == before


def test_program_in_path_is_taken(debian):
    debian.sh("install -D /bin/true /opt/own/chromium")

    assert debian.sh(f"PATH=$PATH:/opt/own {INSTALL} browser") == ""


def test_service_that_was_there_is_not_upgraded(debian):
    unit = "install -D /dev/null usr/lib/systemd/system/shop.service"
    debian.sh(f"dpkg -i {add_package(debian, 'shop', prepare=unit)}")
    offered = [
        add_package(debian, "shop", version="2", prepare=unit),
        add_package(debian, "rustc", "Depends: shop (>= 2)", version="9:1"),
    ]
    for path in offered:
        entry = f"dpkg -f {path} | grep .; stat --printf 'Filename: .%n\\nSize: %s\\n\\n' {path}"
        debian.sh(f"({entry}) >>/srv/Packages")
    debian.sh("echo 'deb [trusted=yes] file:/ srv/' >/etc/apt/sources.list.d/own.list")

    done = debian.run(f"{INSTALL} model")

    assert "apt would upgrade shop, which has a service" in done.stdout
    assert "rustc" not in installed(debian)


def test_new_service_stays_off_also_after_its_next_upgrade(debian):
    debian.install("systemd")
    before = enabled(debian), running(debian)

    debian.sh(f"{INSTALL} loads")
    after_ours = enabled(debian), running(debian)
    debian.install("--reinstall nginx nginx-common")

    assert after_ours == before
    assert enabled(debian) == before[0]


@pytest.mark.parametrize(
    ("compiler", "package"),
    [
        ("gcc-14", "gcc"),
        pytest.param("gcc-13", "gcc-13", marks=pytest.mark.nightly),
        ("clang", "clang"),
    ],
)
def test_c_parts_compile_without_a_warning(debian, compiler, package):
    debian.sh(f"{INSTALL} loops fast-path")
    debian.install(package)
    debian.sh("cp -rT services /tmp/services")

    for folder in SOURCES.values():
        assert debian.sh(f"cd /tmp/{folder}; make -sB WERROR=1 CC={compiler}") == ""
