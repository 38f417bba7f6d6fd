"""Imports a file of orders, one per line, and resumes after an error.

It sets no message IDs, so an order whose ack was lost is stored twice.
"""

import asyncio
import os
import sys
from pathlib import Path

from loguru import logger
from nats import client, jetstream
from nats.jetstream_extra import FastPublishError, fast_publish
from tqdm import tqdm

MAX_FAILURES = 5
SUBJECT = os.environ.get("TIDEGATE_SUBJECT", "orders.imported")


async def publish(stream: jetstream.JetStream, orders: list[bytes]) -> int:
    """Publishes one batch, and returns how many of the orders are known to be stored."""
    batch = fast_publish(stream, flow=5, ack_timeout=3)
    try:
        for order in orders[:-1]:
            await batch.add(SUBJECT, order)
        await batch.commit(SUBJECT, orders[-1])
    except FastPublishError as error:
        logger.warning("the batch failed: {}", error)
        final_count = error.publish_ack.batch_size if error.publish_ack else None
        return final_count or batch.last_ack_sequence
    return len(orders)


async def main(orders: list[bytes]) -> int:
    connection = await client.connect(os.environ.get("NATS_URL", "nats://127.0.0.1:4222"))
    done = failures = 0
    with tqdm(total=len(orders), unit="order") as progress:
        while done < len(orders) and failures < MAX_FAILURES:
            await asyncio.sleep(failures)
            stored = await publish(jetstream.new(connection), orders[done:])
            failures = 0 if stored else failures + 1
            done += stored
            progress.update(stored)
    logger.info("imported {} of {} orders", done, len(orders))
    await connection.close()
    return 0 if done >= len(orders) else 1


logger.remove()
logger.add(sys.stderr, enqueue=True)
sys.exit(asyncio.run(main(Path(sys.argv[1]).read_bytes().splitlines())))
