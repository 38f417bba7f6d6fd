"""Publishes one fast batch, as the environment describes it, and prints how it ended.

Uses orbit.py, or natsio if that is the argument.
"""

import asyncio
import os
import sys

URL = os.environ.get("NATS_URL", "nats://127.0.0.1:4222")
SUBJECT = os.environ.get("TIDEGATE_SUBJECT", "t.a")
MESSAGES = int(os.environ.get("TIDEGATE_MESSAGES", "25"))
COMMIT = os.environ.get("TIDEGATE_COMMIT", "eob")
GAP = os.environ.get("TIDEGATE_GAP", "fail")
FLOW = {
    "flow": int(os.environ.get("TIDEGATE_FLOW", "5")),
    "max_outstanding_acks": int(os.environ.get("TIDEGATE_OUTSTANDING_ACKS", "2")),
    "ack_timeout": int(os.environ.get("TIDEGATE_ACK_TIMEOUT_MS", "3000")) / 1000,
}


async def open_orbit():
    from nats import client, jetstream
    from nats.jetstream_extra import fast_publish

    connection = await client.connect(URL)
    return connection, fast_publish(jetstream.new(connection), gap_mode=GAP, **FLOW)


async def open_natsio():
    import natsio
    from natsio.jetstream_batch import FlowControl, fast_publisher

    connection = await natsio.connect(URL)
    flow = FlowControl(**FLOW)
    return connection, fast_publisher(connection.jetstream(), flow_control=flow, continue_on_gap=GAP == "ok")


async def publish(batch):
    for sequence in range(1, MESSAGES + 1):
        payload = str(sequence).encode()
        if sequence == MESSAGES and COMMIT == "message":
            return await batch.commit(SUBJECT, payload)
        await batch.add(SUBJECT, payload)
    return await batch.close()


async def main():
    connection, batch = await (open_natsio() if sys.argv[1:] == ["natsio"] else open_orbit())
    try:
        print("committed:", await publish(batch))
    except Exception as error:
        print("failed:", repr(error))
        return 1
    finally:
        await connection.close()
    return 0


sys.exit(asyncio.run(main()))
