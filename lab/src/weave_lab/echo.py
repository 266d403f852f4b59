"""Sends echo requests at a steady rate: `echo ADDRESS INTERVAL_S [LATE_S]`, until standard input
ends.

The other kernel answers. The program prints `started` after its first packet. At the end it prints
a line for each answer and the number of sent packets, like `ping`. At intervals of a millisecond,
ping would ask the kernel without a pause, but this program sleeps.
"""

from __future__ import annotations

import ipaddress
import itertools
import os
import socket
import struct
import sys
import threading
import time
from pathlib import Path

from weave_netlink.buffers import set_buffer

STARTED = "started"
# How long it waits for the last answers, unless told otherwise.
_LATE_S = 2.0
_ECHO_REQUEST = {socket.AF_INET: 8, socket.AF_INET6: 128}
_ICMP = {socket.AF_INET: socket.IPPROTO_ICMP, socket.AF_INET6: socket.IPPROTO_ICMPV6}
# Type, code, checksum, identifier, sequence number (RFC 792). The complete number is the data.
_HEADER = struct.Struct("!BBHHH")
_NUMBER = struct.Struct("!Q")
_WHO_MAY = Path("/proc/sys/net/ipv4/ping_group_range")
_BUFFER_BYTES = 4 << 20


def main(argv: list[str]) -> int:
    address, interval_s = argv[0], float(argv[1])
    late_s = float(argv[2]) if len(argv) > 2 else _LATE_S
    is_v6 = ipaddress.ip_address(address).version == 6
    family = socket.AF_INET6 if is_v6 else socket.AF_INET
    # Allows all groups in this network namespace to use the kernel's echo sockets. These write
    # identifier and checksum, and only receive answers to their own requests.
    try:
        _WHO_MAY.write_text("0 2147483647")
    except OSError:
        # A user namespace does not have all groups.
        _WHO_MAY.write_text(f"0 {os.getegid()}")
    with socket.socket(family, socket.SOCK_DGRAM, _ICMP[family]) as client:
        set_buffer(client, socket.SO_RCVBUF, _BUFFER_BYTES)
        client.connect((address, 0))
        answered: list[int] = []
        threading.Thread(target=_read, args=(client, answered), daemon=True).start()
        sent = _send(client, family, interval_s)
        deadline = time.monotonic() + late_s
        while answered[-1:] != [sent] and time.monotonic() < deadline:
            time.sleep(0.01)
    for number in answered.copy():
        print(f"icmp_seq={number} time=?")
    print(f"{sent} packets transmitted")
    return 0


def _send(client: socket.socket, family: socket.AddressFamily, interval_s: float) -> int:
    ended = threading.Event()

    def wait_for_end() -> None:
        sys.stdin.read()
        ended.set()

    threading.Thread(target=wait_for_end, daemon=True).start()
    for number in itertools.count(1):
        packet = _HEADER.pack(_ECHO_REQUEST[family], 0, 0, 0, number & 0xFFFF)
        try:
            client.send(packet + _NUMBER.pack(number))
        except OSError:
            # A packet that the kernel refuses to send counts as lost.
            time.sleep(0)
        if number == 1:
            print(STARTED, flush=True)
        if ended.wait(interval_s):
            return number
    raise AssertionError("numbers do not end")


def _read(client: socket.socket, answered: list[int]) -> None:
    while client.fileno() >= 0:
        try:
            answer = client.recv(2048)
        except OSError:
            # The socket also reports "unreachable". The loss itself is counted.
            continue
        answered.append(_NUMBER.unpack_from(answer, _HEADER.size)[0])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
