"""Sends the same consumer's Fetch again and again, for instructions.sh. Each partition is fetched from offset 0.

    fetches.py HOST:PORT TOPIC_ID PARTITIONS REQUESTS session|no-session

The version is 16, as that of librdkafka. A fetch that finds no record waits for a millisecond.
"""

import base64
import io
import socket
import struct
import sys

NO_TAGS = b"\0"
OPENS_SESSION = 0
NO_SESSION = -1


def compact_array(elements: list[bytes]) -> bytes:
    length = bytearray()
    rest = len(elements) + 1
    while rest >= 0x80:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes(length) + bytes([rest]) + b"".join(elements)


def fetch(stream: io.BufferedIOBase, session_id: int, epoch: int, topics: list[bytes]) -> int:
    """Returns the id of the session."""
    header = struct.pack(">hhih", 1, 16, 0, -1) + NO_TAGS
    limits = struct.pack(">iiibii", 1, 1, 50 << 20, 0, session_id, epoch)
    no_rack = b"\1"
    request = header + limits + compact_array(topics) + compact_array([]) + no_rack + NO_TAGS
    stream.write(struct.pack(">i", len(request)) + request)
    stream.flush()

    (length,) = struct.unpack(">i", stream.read(4))
    error, new_id = struct.unpack_from(">hi", stream.read(length), 9)
    if error:
        sys.exit(f"the broker returns error {error}")
    return int(new_id)


def main(address: str, topic_id: str, partitions: str, requests: str, mode: str) -> None:
    host, port = address.rsplit(":", 1)
    stream = socket.create_connection((host, int(port))).makefile("rwb")
    asked = [struct.pack(">iiqiqi", index, -1, 0, -1, -1, 1 << 20) + NO_TAGS for index in range(int(partitions))]
    topics = [base64.urlsafe_b64decode(topic_id + "==") + compact_array(asked) + NO_TAGS]

    if mode == "no-session":
        for _ in range(int(requests)):
            fetch(stream, 0, NO_SESSION, topics)
        return

    session_id = fetch(stream, 0, OPENS_SESSION, topics)
    for epoch in range(1, int(requests)):
        fetch(stream, session_id, epoch, [])


if __name__ == "__main__":
    main(*sys.argv[1:])
