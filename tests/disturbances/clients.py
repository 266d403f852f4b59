"""Steady clients and their echo servers, as sockets of one thread.

A client sends its number, so a server also sees forbidden packets whose answers are lost.
"""

import contextlib
import functools
import queue
import selectors
import socket
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from tests.lab.domain_names.domains import PORT, family_of
from weave_router.kernel.pods import namespace

# Each client acts once in a round. They take turns, so some of them hit even a short gap.
ROUND_S = 0.25
# Shorter than the second after which TCP repeats its first packet.
PATIENCE_ROUNDS = 3
_TURNS = 10
_NUMBER = struct.Struct("H")
_TCP_THIN_LINEAR_TIMEOUTS = 16


@dataclass(eq=False)
class _Connection:
    socket: socket.socket
    client: Client
    # Rounds since the last answer.
    waited: int = 0


class Client:
    """`fault` tells what went wrong last, with a packet of the time `wrong_at`."""

    is_forbidden = False
    # How often each message repeats the number.
    copies = 1

    def __init__(self, traffic, name, way):
        self.name, self.way = name, way
        self.fault, self.wrong_at = "", 0.0
        self.connections = []
        self._traffic = traffic
        self._message = _NUMBER.pack(len(traffic.clients))
        traffic.clients.append(self)

    def act(self):
        """Runs once in each round."""
        raise NotImplementedError

    def arrived(self, source):
        if self.way.seen_as not in (None, source):
            self._blame(f"the server sees {source}, not {self.way.seen_as}")

    def answered(self, connection):
        connection.waited = 0

    def failed(self, connection, error):
        if not self.is_forbidden:
            self._blame(str(error))
        self._close(connection)

    def _blame(self, fault, rounds_ago=0):
        self.fault = fault
        self.wrong_at = max(self.wrong_at, time.monotonic() - rounds_ago * ROUND_S)

    def _open(self):
        made = self._traffic.socket_in(self.way.space, self.way.target[0], self.way.kind)
        connection = _Connection(made, self)
        self.connections.append(connection)
        if self.way.kind == socket.SOCK_STREAM:
            made.connect_ex(self.way.target)
            self._traffic.watch(made, lambda: self._begin(connection), selectors.EVENT_WRITE)
        else:
            self._begin(connection)

    def _begin(self, connection):
        self._traffic.watch(connection.socket, lambda: _receive(connection))
        self._send(connection)

    def _send(self, connection):
        try:
            connection.socket.sendto(self._message * self.copies, self.way.target)
        except BlockingIOError:
            pass
        except OSError as error:
            self.failed(connection, error)

    def _close(self, connection):
        self.connections.remove(connection)
        self._traffic.close(connection.socket)

    def _overdue(self):
        for each in self.connections:
            each.waited += 1
        return [each for each in self.connections if each.waited >= PATIENCE_ROUNDS]


class Opener(Client):
    """Each new connection must get an answer."""

    def act(self):
        for each in self._overdue():
            self._blame("no answer", PATIENCE_ROUNDS)
            self._close(each)
        self._open()

    def answered(self, connection):
        self._close(connection)


class Holder(Client):
    """One connection must go on. A UDP client never gets an error, so it keeps its port."""

    may_reconnect = True

    def act(self):
        for each in self._overdue():
            self._blame("no answer", PATIENCE_ROUNDS)
            if self.may_reconnect and self.way.kind == socket.SOCK_STREAM:
                self._close(each)
        if self.connections:
            self._send(self.connections[0])
        elif self.may_reconnect:
            self._open()
        else:
            self._blame(self.fault)


class ForbiddenOpener(Client):
    """No new connection may pass. `holder` gets each one that does."""

    is_forbidden = True

    def __init__(self, traffic, name, way, holder):
        super().__init__(traffic, name, way)
        self._holder = holder

    def act(self):
        for each in self._overdue():
            self._close(each)
        self._open()

    def arrived(self, source):
        self._blame("passes")

    def answered(self, connection):
        self.connections.remove(connection)
        connection.client = self._holder
        self._holder.connections.append(connection)


class ForbiddenHolder(Client):
    """Uses the connections that were won in a gap, until each has been silent for 15 seconds."""

    is_forbidden = True

    def act(self):
        for each in list(self.connections):
            each.waited += 1
            if each.waited * ROUND_S > 15:
                self._close(each)
            else:
                self._send(each)

    def arrived(self, source):
        self._blame("passes")


@dataclass(frozen=True)
class Way:
    """Where the packets of a client come from and go to."""

    space: object
    target: tuple[str, int]
    kind: int
    seen_as: str | None
    is_translated: bool


class Traffic:
    """Servers and clients are added before `running`."""

    def __init__(self):
        self.clients = []
        self._selector = selectors.DefaultSelector()
        self._spaces = {}
        # The namespace of each end of a TCP connection.
        self._streams = {}
        self._calls = queue.SimpleQueue()
        self._ended = threading.Event()
        self._round = threading.Event()
        self._work = None

    def serve(self, space, addresses):
        """Answers over TCP at all addresses of the namespace, and over UDP at these."""
        for address in addresses:
            datagrams = space.call(functools.partial(_socket, address, socket.SOCK_DGRAM))
            datagrams.bind((address, PORT))
            self.serve_datagrams(datagrams)
        listener = space.call(lambda: _socket("::", socket.SOCK_STREAM))
        listener.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        listener.bind(("::", PORT))
        listener.listen(1024)
        self.watch(listener, lambda: self._accept(space, listener))

    def serve_datagrams(self, bound):
        bound.setblocking(False)
        self.watch(bound, lambda: self._echo_datagram(bound))

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as thread:
            self._work = thread.submit(self._run)
            try:
                yield
            finally:
                self._ended.set()

    def wait_for_round(self):
        """Raises the error that has ended the thread, so that silence is not taken as success."""
        self._round.clear()
        while not self._round.wait(1):
            if self._work.done():
                self._work.result()

    def socket_in(self, space, address, kind):
        if space not in self._spaces:
            self._spaces[space] = namespace.OpenedNamespace(space.path)
        made = namespace.visit(self._spaces[space], lambda: _socket(address, kind))
        if kind == socket.SOCK_STREAM:
            self._streams[made] = space
        return made

    def for_each_stream(self, work):
        """Calls `work` between two rounds, with the namespace and the socket of each TCP end."""
        done = threading.Event()
        self._calls.put((work, done))
        while not done.is_set():
            self.wait_for_round()

    def watch(self, made, handle, events=selectors.EVENT_READ):
        is_known = made.fileno() in self._selector.get_map()
        (self._selector.modify if is_known else self._selector.register)(made, events, handle)

    def close(self, made):
        self._selector.unregister(made)
        self._streams.pop(made, None)
        made.close()

    def close_all(self):
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()
        for each in (self._selector, *self._spaces.values()):
            each.close()

    def _run(self):
        while not self._ended.is_set():
            for turn in range(_TURNS):
                end = time.monotonic() + ROUND_S / _TURNS
                for client in self.clients[turn::_TURNS]:
                    client.act()
                while events := self._selector.select(end - time.monotonic()):
                    for key, _ in events:
                        key.data()
            while not self._calls.empty():
                work, done = self._calls.get()
                for made, space in self._streams.items():
                    work(space, made)
                done.set()
            self._round.set()

    def _accept(self, space, listener):
        with contextlib.suppress(ConnectionError, BlockingIOError):
            accepted, sender = listener.accept()
            accepted.setblocking(False)
            self._streams[accepted] = space
            self.watch(accepted, lambda: self._echo_stream(accepted, sender))

    def _echo_stream(self, accepted, sender):
        try:
            accepted.send(self._note(_read(accepted), sender))
        except OSError:
            self.close(accepted)

    def _echo_datagram(self, bound):
        with contextlib.suppress(OSError):
            message, sender = bound.recvfrom(_NUMBER.size)
            bound.sendto(self._note(message, sender), sender)

    def _note(self, message, sender):
        for (number,) in _NUMBER.iter_unpack(message):
            self.clients[number].arrived(sender[0].removeprefix("::ffff:"))
        return message


def _socket(address, kind):
    made = socket.socket(family_of(address), kind | socket.SOCK_NONBLOCK)
    if kind == socket.SOCK_STREAM:
        # A closed socket sends nothing more, and an open one soon notices the end of an outage.
        made.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        made.setsockopt(socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)
    return made


def _read(made):
    if not (message := made.recv(4096)):
        raise ConnectionError("closed by the other end")
    return message


def _receive(connection):
    try:
        _read(connection.socket)
    except OSError as error:
        connection.client.failed(connection, error)
    else:
        connection.client.answered(connection)
