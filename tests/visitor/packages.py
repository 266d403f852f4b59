"""The packages and services of a visitor's machine."""


def add_package(machine, name, fields="", version="1", prepare="true"):
    """Builds /srv/NAME_VERSION.deb. The script `prepare` writes its files."""
    control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: test\n"
    path = f"/srv/{name}_{version}.deb"
    machine.sh(
        f'cd $(mktemp -d); chmod 755 .; mkdir DEBIAN; echo "$CONTROL" >DEBIAN/control; {prepare};'
        f"dpkg-deb --build . {path}",
        CONTROL=f"{control}Description: stand-in\n{fields}",
    )
    return path


def add_stand_ins_of_docker(machine):
    """Empty packages with the relations of Docker's own."""
    others = "".join(
        f"{each}: containerd, runc\n" for each in ("Conflicts", "Replaces", "Provides")
    )
    runtime = add_package(machine, "containerd.io", others)
    engine = add_package(machine, "docker-ce", "Depends: containerd.io\nConflicts: docker.io")
    machine.sh(f"dpkg -i {runtime} {engine}")


def installed(machine):
    lines = machine.sh("dpkg-query -W -f '${db:Status-Abbrev}${Package}\\n'").splitlines()
    return {line.split()[1] for line in lines if line.startswith("ii")}


def enabled(machine):
    """What systemd or SysV init would start at the next boot."""
    return set(machine.sh("find /etc/systemd /etc/rc?.d -type l ! -name 'K??*'").split())


def running(machine):
    return set(machine.sh("cat /proc/[0-9]*/comm 2>/dev/null || true").split())
