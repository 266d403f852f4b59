"""What a name means to each kind of client."""

from ipaddress import ip_network

import pytest

from weave_host import codec
from weave_host.core.inspected import Inspected, claims_of, clashes
from weave_host.core.lookup import Client, Kind, Lookup
from weave_host.core.names import NO_PROJECT, SELF, UNKNOWN_PROJECT, Claim, Entry, Table, digest

STAGING, PROD = digest("staging"), digest("prod")
RED, BLUE = "10.33.1.0/24", "10.33.2.0/24"
RANGES = [ip_network("10.32.0.0/12"), ip_network("fd00::/64")]
ENDS = {"10.32.0.9": "", "fd00::9": ""}
CLIENTS = {
    "staging": Client(ENDS, project=STAGING, networks=["weave"]),
    "prod": Client(ENDS, project=PROD),
    "plain": Client(ENDS, networks=["weave"]),
    "starting": Client(ENDS, project=UNKNOWN_PROJECT),
    "veteran": Client(ENDS, project=STAGING, project_names={digest("cache.weave.local")}),
    "red": Client({"10.33.1.9": RED}, project=STAGING),
    "blue": Client({"10.33.2.9": BLUE}, project=STAGING),
    "podman": Client(ENDS, private={"db": ["10.89.0.2"]}),
    "host": Client(is_host=True),
    "bridge": Client(),
    "bridge of staging": Client(project=STAGING),
}


def entry(name, address, project=NO_PROJECT, **more):
    return Entry(f"{name}.weave.local", address, project=project, **more)


@pytest.fixture
def table():
    """The host with staging's database is down."""
    table = Table("weave.local")
    table.reachable = {SELF, "far"}
    far = [
        entry("db", "10.32.0.2", PROD, container="0123456789ab", primary=True),
        entry("db", "fd00::2", PROD),
        entry("prod-db-1", "10.32.0.2", PROD, container="0123456789ab", primary=True),
        entry("a-long-alias-of-db", "10.32.0.2", PROD),
        entry("db.shop.internal", "10.32.0.2", PROD),
        entry("cache", "10.32.0.3"),
        entry("api", "10.33.1.2", STAGING, subnet=RED),
        entry("api.shop.internal", "10.33.1.2", subnet=RED),
        entry("printer", "192.0.2.7"),
    ]
    table.put("far", *codec.read_names(codec.write_names(far)))
    table.put(SELF, [entry("api", "10.33.2.2", STAGING, subnet=BLUE)])
    claims = [Claim(STAGING, digest(f"{each}.weave.local")) for each in ("db", "api", "web")]
    table.put("down", *codec.read_names(codec.write_names([], claims)))
    return table


@pytest.mark.parametrize(
    ("client", "name", "expected"),
    [
        ("staging", "db", "OURS"),
        ("staging", "db.weave.local", "OURS"),
        ("staging", "db.weave", "OUTSIDE"),
        ("bridge of staging", "db.weave.local", "OURS"),
        ("staging", "cache", "OURS 10.32.0.3"),
        ("staging", "prod-db-1", "OURS 10.32.0.2"),
        ("veteran", "cache", "OURS"),
        ("starting", "db", "UNKNOWN"),
        ("starting", "cache", "OURS 10.32.0.3"),
        ("plain", "db", "OURS 10.32.0.2 fd00::2"),
        ("plain", "cache.weave", "OURS 10.32.0.3"),
        ("plain", "0123456789ab", "OURS 10.32.0.2"),
        ("plain", "nobody", "OUTSIDE"),
        ("plain", "nobody.weave.local", "OURS"),
        ("bridge", "db", "OUTSIDE"),
        ("bridge", "db.shop.internal", "OUTSIDE"),
        ("bridge", "cache.weave.local", "OURS 10.32.0.3"),
        ("prod", "db.shop.internal", "OURS 10.32.0.2"),
        ("plain", "db.shop.internal", "OURS_UNLESS_OUTSIDE 10.32.0.2"),
        ("red", "api.shop.internal", "OURS 10.33.1.2"),
        ("red", "api", "OURS 10.33.1.2"),
        ("blue", "api.weave.local", "OURS 10.33.2.2"),
        ("plain", "api.weave.local", "OURS"),
        ("host", "api", "OURS 10.33.2.2"),
        ("red", "cache.weave.local", "OURS"),
        ("red", "printer", "OURS 192.0.2.7"),
        ("podman", "db", "OURS 10.89.0.2"),
        ("podman", "db.dns.podman", "OURS 10.89.0.2"),
        ("podman", "db.weave.local", "OURS 10.89.0.2"),
        ("podman", "cache.dns.podman", "OURS"),
        ("podman", "cache.weave.local", "OURS 10.32.0.3"),
    ],
)
def test_name_leads_where_its_client_belongs(table, client, name, expected):
    found = Lookup(table, RANGES, True, CLIENTS[client]).addresses(name)

    assert " ".join([found.kind.name, *found.values]) == expected


def test_name_of_another_project_waits_for_the_claims_of_all_hosts(table):
    assert Lookup(table, RANGES, False, CLIENTS["staging"]).addresses("cache").kind is Kind.UNKNOWN


@pytest.mark.parametrize(
    ("client", "address", "names"),
    [
        ("plain", "10.32.0.2", ["prod-db-1.weave.local"]),
        ("blue", "10.33.1.2", []),
        ("podman", "10.89.0.2", ["db"]),
    ],
)
def test_address_has_one_name(table, client, address, names):
    assert list(Lookup(table, RANGES, True, CLIENTS[client]).name(address).values) == names


def inspected(project, service, *, pid=1, needs="", host="0123456789ab", **aliases):
    labels = {"project": project, "service": service, "depends_on": needs}
    container = {
        "Id": "0123456789ab" + "0" * 52,
        "Name": f"/{project}-{service}-1",
        "State": {"Pid": pid},
        "HostConfig": {},
        "Config": {
            "Hostname": host,
            "Labels": {f"com.docker.compose.{key}": value for key, value in labels.items()},
        },
        "NetworkSettings": {
            "Networks": {net: {"Aliases": [service, host, *more]} for net, more in aliases.items()}
        },
    }
    return Inspected.of(container, ["weave"], "weave.local")


def test_project_claims_its_services_and_private_names_but_no_shared_alias():
    app = inspected(
        "staging",
        "app",
        needs="db:service_started:false",
        host="rabbit1",
        back=["private", "both"],
        weave=["shared", "both"],
    )

    assert {name.split(".")[0] for name in app.claimed} == {"app", "db", "rabbit1", "private"}
    assert app.names_in("weave") == ["staging-app-1", "app", "shared", "both", "rabbit1"]


def test_stranger_that_docker_would_give_is_found():
    containers = [
        inspected("staging", "app", back=[], weave=[]),
        inspected("staging", "db", pid=0, back=[]),
        inspected("prod", "db", weave=[]),
        inspected("test", "db", back=[]),
    ]
    table = Table("weave.local")
    table.put(SELF, [], claims_of(containers))
    names_of = {each.project: table.names_of(each.project) for each in containers}

    assert list(clashes(containers, names_of, "weave.local")) == [
        ("staging-app-1", "db", "prod-db-1")
    ]
