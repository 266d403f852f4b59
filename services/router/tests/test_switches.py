"""Memory for fragments. It is larger while the router runs and is restored afterwards."""

from __future__ import annotations

from services.router.tests.worlds import SELF, V4
from weave_router.core.planner import switches
from weave_router.core.planner.inputs import Options
from weave_router.core.state import KernelState, Sysctl

MEMORY, TIME = "net/ipv4/ipfrag_high_thresh", "net/ipv4/ipfrag_time"
OPTIONS = Options(SELF, (), 1450, (V4,))


def found(memory: str, seconds: str) -> KernelState:
    """A host with these values."""
    return KernelState(sysctls=frozenset({Sysctl(MEMORY, memory), Sysctl(TIME, seconds)}))


def wanted(memory: str, seconds: str) -> tuple[str, str]:
    """The values that the router sets there."""
    values = {s.path: s.value for s in switches.wanted(OPTIONS, found(memory, seconds))}
    return values[MEMORY], values[TIME]


def test_wanted_raises_memory_and_shortens_timeout_for_fragments() -> None:
    assert wanted("4194304", "30") == ("134217728", "3")


def test_wanted_keeps_more_memory_and_a_shorter_timeout() -> None:
    assert wanted("999999999", "1") == ("999999999", "1")


def test_given_back_restores_only_our_own_values() -> None:
    assert set(switches.given_back(found("134217728", "3"))) == {
        Sysctl(MEMORY, "4194304"),
        Sysctl(TIME, "30"),
    }
    assert switches.given_back(found("999999999", "1")) == []
