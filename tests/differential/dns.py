"""Asks DNS questions over TCP (RFC 1035)."""

import ipaddress
import socket
import struct

from .step import Answer

TYPES = {"A": 1, "CNAME": 5, "SOA": 6, "PTR": 12, "TXT": 16, "AAAA": 28, "SRV": 33}
NAMES = {number: name for name, number in TYPES.items()}


def ask(port: int, kind: str, name: str) -> Answer:
    """Returns the response code, and the records of each section as texts."""
    labels = b"".join(bytes([len(it)]) + it for it in name.encode().split(b"."))
    packet = (
        struct.pack(">6H", 1, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, TYPES[kind], 1)
    )
    with (
        socket.create_connection(("127.0.0.1", port), timeout=20) as stream,
        stream.makefile("rb") as reader,
    ):
        stream.sendall(struct.pack(">H", len(packet)) + packet)
        response = reader.read(int.from_bytes(reader.read(2)))
    _, flags, _, answers, authorities, additionals = struct.unpack_from(">6H", response)
    position = len(packet)
    sections: dict[str, list[str]] = {}
    for section, count in [
        ("Answer", answers),
        ("Authority", authorities),
        ("Additional", additionals),
    ]:
        sections[section] = []
        for _ in range(count):
            text, position = read_record(response, position)
            sections[section].append(text)
    return Answer(flags & 15, sections)


def read_record(packet: bytes, position: int) -> tuple[str, int]:
    owner, position = read_name(packet, position)
    number, _, ttl, length = struct.unpack_from(">HHIH", packet, position)
    start = position + 10
    kind, data = NAMES.get(number, str(number)), packet[start : start + length]
    if kind in ("A", "AAAA"):
        text = str(ipaddress.ip_address(data))
    elif kind in ("CNAME", "PTR", "SOA"):
        text = read_name(packet, start)[0]
    elif kind == "SRV":
        priority, weight, port = struct.unpack_from(">3H", data)
        text = f"{priority} {weight} {port} {read_name(packet, start + 6)[0]}"
    else:
        text = repr(data)
    return f"{owner} {ttl} {kind} {text}", start + length


def read_name(packet: bytes, position: int) -> tuple[str, int]:
    """Returns a name in lower case, and the position after it."""
    length = packet[position]
    if length == 0:
        return "", position + 1
    if length >= 0xC0:
        return read_name(packet, int.from_bytes(packet[position : position + 2]) & 0x3FFF)[
            0
        ], position + 2
    end = position + 1 + length
    rest, after = read_name(packet, end)
    return f"{packet[position + 1 : end].decode().lower()}.{rest}", after
