"""WireGuard takes TCP only if no UDP port answers, and goes back as soon as UDP is open."""

from __future__ import annotations

from dataclasses import dataclass, field

from weave_router.core.planner.underlay_search import SILENCE_S, Place, Search, TcpPath

OWN, SPARE = (Place(bytes((10, 99, 0, 2)), port) for port in (6785, 6783))
UDP = (OWN, SPARE)
TCP, NEXT_TCP = TcpPath(40000), TcpPath(40001)
OPEN = TcpPath(TCP.port, is_udp_open=True)


@dataclass
class Node:
    """Steps once a second. The peer answers at the places in `open_`."""

    open_: set[Place]
    place: Place = OWN
    now: float = 0
    search: Search = field(default_factory=Search)
    had_answer: bool = False

    def go(self, seconds: int, tcp: TcpPath | None = None) -> list[Place]:
        """The places that it uses during this time, without repetitions."""
        used = [self.place]
        for _ in range(seconds):
            answers = self.place in self.open_
            self.had_answer |= answers
            self.place = self.search.step(
                UDP,
                self.place,
                tcp,
                self.now,
                has_session=self.had_answer,
                is_silent=self.had_answer and not answers,
            )
            self.now += 1
            if self.place != used[-1]:
                used.append(self.place)
        return used


def test_tcp_path_is_not_used_where_udp_works() -> None:
    for port in UDP:
        assert Node({port, TCP.place}).go(60, TCP)[-1] == port


def test_tcp_comes_after_all_udp_ports() -> None:
    node = Node({TCP.place})

    assert node.go(60, TCP) == [OWN, SPARE, OWN, TCP.place]


def test_peer_that_is_silent_by_tcp_is_looked_for_by_udp_again() -> None:
    used = Node(set()).go(8 * SILENCE_S, TCP)

    assert used[:7] == [OWN, SPARE, OWN, TCP.place, OWN, SPARE, OWN]


def test_packets_go_back_to_udp_when_it_is_open() -> None:
    node = Node({TCP.place}, TCP.place)
    assert node.go(60, TCP) == [TCP.place]

    node.open_.add(OWN)

    assert node.go(2, OPEN) == [TCP.place, OWN]
    assert node.go(60) == [OWN]


def test_next_tcp_path_replaces_a_broken_one() -> None:
    node = Node({TCP.place}, TCP.place)
    node.go(10, TCP)
    node.open_ = {NEXT_TCP.place}

    assert node.go(SILENCE_S - 1, TCP) == [TCP.place]
    assert node.go(60, NEXT_TCP) == [TCP.place, NEXT_TCP.place]


def test_last_packet_by_tcp_leads_back_only_for_a_moment() -> None:
    """WireGuard follows each packet of the peer to the place that it came from."""
    node = Node({TCP.place, OWN}, TCP.place)
    node.go(2, OPEN)
    node.place = TCP.place

    assert node.go(2, OPEN) == [TCP.place, OWN]


def test_peer_behind_nat_is_answered_where_its_packets_come_from() -> None:
    gateway = Place(bytes((10, 99, 0, 250)), 41631)
    node = Node({gateway})
    assert gateway not in node.go(2 * SILENCE_S)

    node.place = gateway  # WireGuard has followed the peer.

    assert node.go(60) == [gateway]
    node.open_.clear()
    assert node.go(2) == [gateway, OWN]


def test_peer_is_followed_at_once_when_it_gets_another_address() -> None:
    search, old = Search(), Place(bytes((10, 99, 0, 9)), 6785)
    state = {"has_session": True, "is_silent": False}
    assert search.step([old], old, None, 0, **state) == old

    assert search.step([OWN], old, None, 1, **state) == OWN


def test_blocked_port_is_left_before_the_peer_counts_as_silent() -> None:
    search = Search()

    search.step(UDP, OWN, None, 0, has_session=True, is_silent=False)

    assert search.avoid(None) == OWN
    assert search.avoid(OWN) == SPARE


def test_tcp_is_still_found_if_only_trials_pass_the_spare_port() -> None:
    search, used = Search(), [OWN]
    for now in range(3 * SILENCE_S):
        search.step(UDP, used[-1], TCP, now, has_session=True, is_silent=True)
        used.append(search.avoid(OWN))

    assert OWN not in used[1:]
    assert TCP.place in used


def test_new_tcp_path_is_taken_before_the_peer_counts_as_silent() -> None:
    search, state = Search(), {"has_session": True, "is_silent": False}
    search.step(UDP, TCP.place, TCP, 0, **state)

    assert search.step(UDP, TCP.place, NEXT_TCP, 1, **state) == NEXT_TCP.place


def test_new_tcp_path_ends_the_search_that_the_end_of_the_last_one_began() -> None:
    node = Node({TCP.place}, TCP.place)
    node.go(10, TCP)
    node.open_ = {NEXT_TCP.place}
    assert node.go(SILENCE_S + 1) == [TCP.place, OWN]

    assert node.go(1, NEXT_TCP) == [OWN, NEXT_TCP.place]


def test_path_that_the_peer_has_opened_gets_its_full_time() -> None:
    """WireGuard follows the peer there before the next probe leaves."""
    node = Node({OWN})
    node.go(1)
    node.open_.clear()
    node.go(SILENCE_S)

    node.place = TCP.place

    assert node.go(SILENCE_S) == [TCP.place]
