"""Publishes one message as a fast batch, while threads log and keep time."""

import asyncio
import logging
import os
import queue
import threading
import time
from logging.handlers import QueueHandler, QueueListener
from urllib.parse import urlparse

records: queue.Queue[logging.LogRecord] = queue.Queue()
listener = QueueListener(records, logging.StreamHandler())
logging.basicConfig(handlers=[QueueHandler(records)], level=logging.INFO, format="%(threadName)s %(message)s")


def tick() -> None:
    while True:
        time.sleep(1)
        logging.info("tick at %.1f", time.monotonic())


def end_late() -> None:
    time.sleep(10)
    print("late thread ended")


async def publish() -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", urlparse(os.environ["NATS_URL"]).port)
    frames = 'CONNECT {"verbose":false}\r\nSUB _INBOX.> 1\r\n'
    writer.write(f"{frames}PUB {os.environ['TIDEGATE_SUBJECT']} _INBOX.B.5.fail.1.2.$FI 0\r\n\r\n".encode())
    await reader.readuntil(b'"count"')
    logging.info("committed")
    await asyncio.sleep(2.5)
    writer.close()


listener.start()
threading.Thread(target=tick, name="ticker", daemon=True).start()
threading.Thread(target=end_late).start()
asyncio.run(publish())
listener.stop()
