"""A fast publisher on a bare socket, for `tidegate serve --exec`. The argument selects a flaw."""

import json
import os
import socket
import sys
import time

flaw = sys.argv[1]
subject, gap = os.environ["TIDEGATE_SUBJECT"], os.environ["TIDEGATE_GAP"]
flow, messages = int(os.environ["TIDEGATE_FLOW"]), int(os.environ["TIDEGATE_MESSAGES"])
host, port = os.environ["NATS_URL"].removeprefix("nats://").split(":")
connection = socket.create_connection((host, int(port)))
lines = connection.makefile("rb")
connection.sendall(b'CONNECT {"verbose":false}\r\nSUB inbox.> 1\r\n')


def send(sequences, operation):
    frames = (f"PUB {subject} inbox.id.{flow}.{gap}.{n}.{operation}.$FI 0\r\n\r\n" for n in sequences)
    connection.sendall("".join(frames).encode())


def poll():
    """Returns the replies so far. The round trip ensures that the server has run, however busy the machine is."""
    time.sleep(0.025)
    connection.sendall(b"PING\r\n")
    replies = []
    while (line := next(lines)) != b"PONG\r\n":
        if line.startswith(b"{"):
            replies.append(json.loads(line))
    return replies


def wait_for_ack(sequence):
    for attempt in range(20):
        if any(reply["seq"] >= sequence for reply in poll()):
            return
        if attempt == 10 and flaw != "no-ping":
            send([sequence], 4)
    sys.exit()


print("publishing")
send([1], 9 if flaw == "malformed" else 0)
wait_for_ack(0)
if flaw == "no-commit":
    sys.exit()
if flaw == "skip":
    send([2**64 - 2], 1)
    wait_for_ack(0)
    sys.exit()
step = messages if flaw == "no-window" else flow
for last in range(step, messages + 1, step):
    send(range(max(2, last - step + 1), last + 1), 1)
    wait_for_ack(last)
send([messages + 1], 3)
while not any("count" in reply for reply in poll()):
    pass
