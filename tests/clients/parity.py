"""Prints how timers and sockets behave, which must be the same in simulated and in real time.

Each observation follows from the order of events, so a busy machine cannot change it.
"""

import asyncio
import calendar
import datetime
import logging
import os
import select
import selectors
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

PORT = int(os.environ["NATS_URL"].rpartition(":")[2])


def failure(action: Callable[[], object]) -> str | None:
    try:
        action()
    except Exception as error:
        return type(error).__name__
    return None


async def greeted() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection("127.0.0.1", PORT)
    await reader.readline()
    writer.write(b'CONNECT {"verbose":false}\r\nPING\r\n')
    await reader.readuntil(b"PONG\r\n")
    return reader, writer


async def timers() -> object:
    loop = asyncio.get_running_loop()
    order: list[str] = []
    start = loop.time()
    loop.call_at(start + 0.002, order.append, "second")
    loop.call_at(start + 0.001, order.append, "first")
    loop.call_at(start + 0.001, order.append, "cancelled").cancel()
    await asyncio.sleep(0.005)
    return order, failure(lambda: time.sleep(-1))


async def polling() -> object:
    timer = asyncio.ensure_future(asyncio.sleep(0.002))
    connection = asyncio.ensure_future(greeted())
    while not (timer.done() and connection.done()):
        await asyncio.sleep(0)
    connection.result()[1].close()
    return "ends"


async def blocking() -> object:
    timer = asyncio.ensure_future(asyncio.sleep(0.001))
    await asyncio.sleep(0)
    end = time.monotonic() + 0.003
    while time.monotonic() < end:
        pass
    start = time.clock_gettime(time.CLOCK_MONOTONIC)
    time.sleep(0.02)
    return timer.done(), time.clock_gettime(time.CLOCK_MONOTONIC) - start >= 0.01


async def dates() -> object:
    before = int(time.time())
    readings = [
        calendar.timegm(time.gmtime()),
        time.mktime(time.localtime(None)),
        time.mktime(time.strptime(time.ctime())),
        time.mktime(time.strptime(time.asctime())),
        int(time.strftime("%s")),
    ]
    today = datetime.date.today()
    after = time.time()
    # The system's coarse clock can be a tick behind, and a local time repeats when summer time ends.
    is_now = [any(before - 1 <= reading + shift <= after for shift in (-3600, 0, 3600)) for reading in readings]
    is_today = today in map(datetime.date.fromtimestamp, (before, after))

    class Formatter(logging.Formatter):
        converter = time.gmtime  # type: ignore[assignment]

    epoch = Formatter().formatTime(logging.makeLogRecord({"created": 0}), "%Y")
    return is_now, is_today, epoch, time.asctime(time.gmtime(0))


async def waits() -> object:
    def timed(wait: Callable[[], object]) -> object:
        start = time.monotonic()
        return wait(), time.monotonic() - start >= 0.01

    return (
        timed(lambda: select.select([], [], [], 0.02)),
        timed(lambda: select.poll().poll(20)),
        timed(lambda: selectors.SelectSelector().select(0.02)),
        timed(lambda: selectors.PollSelector().select(0.02)),
        failure(lambda: select.select([], [], [], -1)),
    )


async def read_timeout() -> object:
    reader, writer = await greeted()
    try:
        return await asyncio.wait_for(reader.readuntil(b"never"), 0.005)
    except TimeoutError:
        writer.write(b"PING\r\n")
        return (await reader.readuntil(b"PONG\r\n"))[-6:]
    finally:
        writer.close()


async def properties() -> object:
    _, writer = await greeted()
    transport = writer.transport
    addresses = writer.get_extra_info("peername") == ("127.0.0.1", PORT), writer.get_extra_info("sockname")[1] > 0
    limits = [transport.get_write_buffer_limits()]
    transport.set_write_buffer_limits(high=100)
    limits.append(transport.get_write_buffer_limits())
    invalid = failure(lambda: writer.write(5))  # type: ignore[arg-type]
    writer.close()
    await writer.wait_closed()
    return addresses, limits, invalid, writer.is_closing(), failure(lambda: writer.write(b"late"))


async def half_close() -> object:
    reader, writer = await greeted()
    writer.write_eof()
    late = failure(lambda: writer.write(b"PING\r\n"))
    await reader.read()
    result = writer.can_write_eof(), late, reader.at_eof(), writer.is_closing()
    writer.close()
    return result


async def server_close() -> object:
    reader, writer = await greeted()
    # The server closes a connection that sends headers without having asked for them.
    writer.write(b"HPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n")
    await reader.read()
    result = reader.at_eof(), writer.is_closing()
    writer.close()
    return result


async def protocol_error() -> object:
    loop = asyncio.get_running_loop()
    lost: asyncio.Future[object] = loop.create_future()
    handled: list[str] = []

    class Broken(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            raise KeyError

        def connection_lost(self, error: Exception | None) -> None:
            lost.set_result(error)

    loop.set_exception_handler(lambda _, context: handled.append(context["message"]))
    transport, _ = await loop.create_connection(Broken, "127.0.0.1", PORT)
    return await lost, handled, transport.is_closing()


async def socket_options() -> object:
    _, writer = await greeted()
    raw = writer.get_extra_info("socket")
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    result = raw.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE), raw.family, raw.getpeername()[1] == PORT
    writer.close()
    return result


async def signals() -> object:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, stop.set)
    os.kill(os.getpid(), signal.SIGUSR1)
    return await asyncio.wait_for(stop.wait(), 60)


async def jobs() -> object:
    loop = asyncio.get_running_loop()
    on_main = await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(asyncio.sleep(0.001, 1), loop).result())
    on_own = await asyncio.to_thread(lambda: asyncio.run(asyncio.sleep(0.001, 2)))
    with ThreadPoolExecutor(1) as pool:
        threads = {await loop.run_in_executor(pool, threading.get_ident), pool.submit(threading.get_ident).result()}
    return on_main, on_own, len(threads)


async def job_deadline() -> object:
    release = threading.Event()
    try:
        return await asyncio.wait_for(asyncio.to_thread(release.wait), 0.005)
    except TimeoutError:
        await asyncio.to_thread(time.sleep, 0.001)
        return "timeout", await asyncio.to_thread(release.wait, 0.001)
    finally:
        release.set()


async def main() -> None:
    sockets = (read_timeout, properties, half_close, server_close, protocol_error, socket_options)
    for check in (timers, polling, blocking, dates, waits, *sockets, signals, jobs, job_deadline):
        print("SEEN", check.__name__, await check(), file=sys.stderr)
    print("SEEN end true", file=sys.stderr)


asyncio.run(main())
