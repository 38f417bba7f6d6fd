"""Publishes atomic batches with orbit.py, as the environment describes them. Exits with 0 only if all are stored."""

import asyncio
import os
import sys

from nats import client, jetstream
from nats.jetstream_extra.batch_publish import (
    AtomicPublishDuplicateMessageIDError,
    BatchMessage,
    BatchPublishError,
    publish_batch,
)

URL = os.environ.get("NATS_URL", "nats://127.0.0.1:4222")
SUBJECT = os.environ.get("TIDEGATE_SUBJECT", "t.a")
MESSAGES = int(os.environ.get("TIDEGATE_MESSAGES", "5"))
BATCHES = int(os.environ.get("TIDEGATE_BATCHES", "1"))
TIMEOUT = int(os.environ.get("TIDEGATE_ACK_TIMEOUT_MS", "3000")) / 1000
ATTEMPTS = 3


async def store(js: jetstream.JetStream, number: int) -> bool:
    # The IDs make the server refuse the retry of a batch that is already stored.
    ids = [f"{SUBJECT}-{number}-{sequence}" for sequence in range(1, MESSAGES + 1)]
    messages = [BatchMessage(SUBJECT, name.encode(), {"Nats-Msg-Id": name}) for name in ids]
    for attempt in range(1, ATTEMPTS + 1):
        try:
            await publish_batch(js, messages, timeout=TIMEOUT)
            return True
        except AtomicPublishDuplicateMessageIDError:
            return True
        except BatchPublishError as error:
            print(f"batch {number}, attempt {attempt}: {error}", file=sys.stderr)
            await asyncio.sleep(0.25)
    return False


async def main() -> int:
    connection = await client.connect(URL)
    js = jetstream.new(connection)
    stored = [await store(js, number) for number in range(1, BATCHES + 1)]
    print(f"{sum(stored)} of {BATCHES} batches are stored")
    await connection.close()
    return 0 if all(stored) else 1


sys.exit(asyncio.run(main()))
