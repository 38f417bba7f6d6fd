"""Publishes the batch that tests/cli/profiles.rs describes, and prints what the client returned."""

import asyncio
import json
import sys

profile, job = sys.argv[1], json.loads(sys.argv[2])
flow = {"flow": job["flow"], "max_outstanding_acks": job["outstanding"], "ack_timeout": job["timeout"]}


async def open_orbit():
    from nats import client, jetstream
    from nats.jetstream_extra import fast_publish

    connection = await client.connect(job["url"])
    batch = fast_publish(jetstream.new(connection), gap_mode=job["gap"], **flow)

    def count(result):
        ack = getattr(result, "publish_ack", result)
        return ack.batch_size if ack else batch.last_ack_sequence

    return connection, batch, count


async def open_natsio():
    import natsio
    from natsio.jetstream_batch import FlowControl, fast_publisher

    connection = await natsio.connect(job["url"])
    batch = fast_publisher(connection.jetstream(), flow_control=FlowControl(**flow), continue_on_gap=job["gap"] == "ok")
    return connection, batch, lambda _: batch.ack.size if batch.ack else batch.ack_sequence


async def publish(batch):
    for sequence in range(1, job["messages"] + 1):
        headers = {"Nats-Expected-Last-Sequence": "999999"} if sequence in job["rejected"] else None
        if sequence == job["messages"] and job["commit"] == "message":
            return await batch.commit(job["subject"], b"", headers=headers)
        await batch.add(job["subject"], b"", headers=headers)
        await asyncio.sleep(job["pause"])
    return await batch.close()


async def main():
    connection, batch, count = await (open_natsio() if profile == "natsio" else open_orbit())
    try:
        print("success", count(await publish(batch)))
    except Exception as error:
        print("timeout" if "Timeout" in type(error).__name__ else "error", count(error))
    await connection.close()


asyncio.run(main())
