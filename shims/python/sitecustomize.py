"""Runs an asyncio program in simulated time.

tidegate loads this file through PYTHONPATH; docs/internals/lockstep.md specifies the protocol. The standard event loop
stays in place. Its selector takes turns with the simulator, and its clock and connections are replaced.
Threads run one at a time, each until it waits, so that their order is reproducible.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import contextlib
import errno
import functools
import glob
import importlib.machinery
import importlib.util
import math
import os
import queue
import random
import select
import selectors
import signal
import socket
import sys
import threading
import time
import weakref
from asyncio.trsock import TransportSocket
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from types import FrameType, ModuleType
from typing import Any, NoReturn

VERSION = 1
EPOCH_NS = 1_800_000_000 * 10**9
# The port in NATS_URL, and the default port of NATS.
SIMULATED_PORTS = (1, 4222)
# These start the program under test, and run in real time.
LAUNCHERS = ("hatch", "pdm", "pip", "pipenv", "pipx", "poetry")

# Fewer iterations of the event loop between two waits are ordinary work, which takes no time.
FREE_ITERATIONS = 1000
# Beyond those, this many iterations take a millisecond, about as in real time.
ITERATIONS_PER_STEP = 100
# This many readings of the clock within one turn take a millisecond.
READINGS_PER_STEP = 10_000
POLLING_STEP_NS = 1_000_000
# A step is at least this share of the time spent polling, so that a long wait costs little wall time.
POLLING_GROWTH = 1 / 1000
LOOPBACK = "127.0.0.1"
# The first of the local ports that Linux assigns.
FIRST_LOCAL_PORT = 32_768
# asyncio's default for the high-water mark of a write buffer.
WRITE_BUFFER_BYTES = 64 * 1024

# The remedy for what a simulation can do without.
SKIP = "skip that when TIDEGATE_SCENARIO is set"
# What a program did to leave the simulation, and the remedy.
SUBPROCESS = ("started a subprocess", f"run it before tidegate, or {SKIP}")
THREAD = ("started a thread with _thread", "use threading.Thread")
REAL_DESCRIPTOR = ("waited for a real file descriptor", f"read it without waiting, or {SKIP}")
# The audit events that end the run.
ESCAPES = {
    "_thread.start_joinable_thread": THREAD,
    "_thread.start_new_thread": THREAD,
    "os.exec": SUBPROCESS,
    "os.fork": SUBPROCESS,
    "os.forkpty": SUBPROCESS,
    "os.posix_spawn": SUBPROCESS,
    "os.system": SUBPROCESS,
    "socket.bind": ("listened on a real socket", SKIP),
    "socket.connect": ("opened a real socket", f"only asyncio connections to NATS_URL are simulated, so {SKIP}"),
    "socket.sendmsg": ("used a real socket", SKIP),
    "socket.sendto": ("used a real socket", SKIP),
    "subprocess.Popen": SUBPROCESS,
}
# The modules of the clients whose calls are reported without the program's help, with their packages.
KNOWN_CLIENTS = {
    "nats.jetstream_extra.fast_publish": "nats-jetstream-extra",
    "natsio.jetstream_batch.fastpublish": "natsio-jetstream-batch",
}
# The kinds of their errors, by class.
ERROR_KINDS = {
    "BatchAckTimeoutError": "timeout",
    "FastPublishTimeoutError": "timeout",
    "NoRespondersError": "no-responders",
    "NoStreamResponseError": "no-responders",
    "FastBatchUnknownIdError": "unknown-batch",
    "FastPublishUnknownBatchIdError": "unknown-batch",
    "FastPublishResponseError": "other",
    "InvalidBatchAckError": "other",
}


real_select = select.select
real_start_thread = _thread.start_new_thread


class Builtin:
    """A function with leading arguments. Like a built-in, it stays unbound in a class, as in `logging.Formatter`."""

    def __init__(self, function: Callable[..., object], *arguments: object) -> None:
        self._call = functools.partial(function, *arguments)

    def __call__(self, *arguments: object, **options: object) -> object:
        return self._call(*arguments, **options)


class Simulator:
    """The two pipes to the simulator, and its clock in nanoseconds."""

    def __init__(self) -> None:
        self.now = 0
        self.transports: dict[int, Transport] = {}
        self.last_id = 0
        # The name and version of the package that the last reported call returned from. Empty for the application.
        self.source = ""
        # The threads that have not finished, and the one that runs in place of the main thread.
        self.workers: list[Worker] = []
        self.running: Worker | None = None
        # The iterations of the event loop since the program last waited, and the time at which that wait ended.
        self._iterations = 0
        self._busy_since = 0
        # The readings of the clock in this turn.
        self._readings = 0
        self._inputs: deque[tuple[str, int, bytes]] = deque()
        self._input = os.fdopen(os.open(os.environ["TIDEGATE_INPUT"], os.O_RDONLY), "rb")
        self._output = os.fdopen(os.open(os.environ["TIDEGATE_OUTPUT"], os.O_WRONLY), "wb")

    def send(self, line: str, body: bytes | None = None) -> None:
        self._output.write(f"{line}\n".encode() if body is None else f"{line} {len(body)}\n".encode() + body)

    def flush(self) -> None:
        self._output.flush()

    def end_turn(self, line: str) -> None:
        """Sends `line`, and waits for the next turn."""
        self._readings = 0
        self.send(line)
        self.flush()
        while words := self._input.readline().decode().split():
            if words[0] == "RUN":
                self.now = int(words[1])
                return
            data = self._input.read(int(words[2])) if words[0] == "DATA" else b""
            self._inputs.append((words[0], int(words[1]), data))
        os._exit(1)

    def wait(self, seconds: float | None) -> None:
        """Delivers an input, or returns without one after `seconds` or when a worker has run."""
        if not self._run_workers() and (seconds is None or seconds > 0):
            if not self._inputs:
                self._idle(self._deadline(seconds))
            self._iterations, self._busy_since = 0, self.now
        else:
            # A program that polls with `sleep(0)` never lets the event loop wait.
            self._iterations += 1
            is_step = self._iterations >= FREE_ITERATIONS and self._iterations % ITERATIONS_PER_STEP == 0
            if is_step and not self._inputs:
                self.end_turn(f"IDLE {self._next_poll()}")
        if self._inputs:
            verb, number, data = self._inputs.popleft()
            if transport := self.transports.get(number):
                transport.deliver(verb, data)

    def sleep(self, seconds: float) -> None:
        """Blocks the calling thread, as `time.sleep` does."""
        if seconds < 0:
            raise ValueError("sleep length must be non-negative")
        if seconds == 0:
            self.read_clock()
        else:
            self.block(lambda: False, seconds)
            self._busy_since = self.now

    def read_clock(self) -> int:
        """Returns the time, which passes if the program does nothing but read it."""
        self._readings += 1
        if self._readings >= READINGS_PER_STEP:
            self._readings = 0
            self._block_until(lambda: False, self._next_poll())
        return self.now

    def block(self, is_ready: Callable[[], bool], seconds: float | None) -> None:
        """Blocks the calling thread until `is_ready`, for at most `seconds`. Inputs wait for the main thread."""
        self._block_until(is_ready, self._deadline(seconds))

    def _block_until(self, is_ready: Callable[[], bool], wake: float) -> None:
        while self.now < wake and not is_ready():
            if self.running:
                self.running.suspend(is_ready, wake)
            elif not self._run_workers():
                self._idle(wake)

    def _run_workers(self) -> bool:
        """Runs each worker that can continue, and returns whether there was one."""
        has_run = False
        for worker in list(self.workers):
            if worker.wake <= self.now or worker.is_ready():
                worker.resume()
                has_run = True
        return has_run

    def _idle(self, wake: float) -> None:
        wake = min([wake, *(worker.wake for worker in self.workers)])
        self.end_turn(f"IDLE {'never' if wake == math.inf else wake}")

    def _deadline(self, seconds: float | None) -> float:
        return math.inf if seconds is None else self.now + math.ceil(seconds * 1e9)

    def _next_poll(self) -> int:
        return self.now + max(POLLING_STEP_NS, int((self.now - self._busy_since) * POLLING_GROWTH))

    def escape(self, what: str, remedy: str) -> NoReturn:
        """Ends the run. An exception would let the program carry on."""
        self.send("ESCAPE", f"{what}{describe_caller()}; {remedy}".encode(errors="replace"))
        self.flush()
        os._exit(1)


def describe_caller() -> str:
    """Names the innermost call outside the standard library, and the line of the main script that led to it."""
    places: dict[str, str] = {}
    frame: FrameType | None = sys._getframe()
    while frame:
        module = str(frame.f_globals.get("__name__"))
        if module != __name__ and module.partition(".")[0] not in sys.stdlib_module_names:
            places.setdefault(module, f"{frame.f_code.co_filename}:{frame.f_lineno}")
        frame = frame.f_back
    if not places:
        return ""
    module, place = next(iter(places.items()))
    if module == "__main__":
        return f" at {place}"
    return f" in {module} at {place}" + (f", called from {places['__main__']}" if "__main__" in places else "")


class Worker:
    """A thread. It runs only while the main thread waits in `resume`."""

    def __init__(self, thread: threading.Thread) -> None:
        self.is_ready: Callable[[], bool] = lambda: True
        self.wake = math.inf
        self.thread = thread
        self._resumed = _thread.allocate_lock()
        self._suspended = _thread.allocate_lock()
        self._resumed.acquire()
        self._suspended.acquire()
        simulator.workers.append(self)
        real_start_thread(self._run, ())

    def _run(self) -> None:
        self._resumed.acquire()
        # This is what `current_thread` and `ident` read.
        active, ident = vars(threading)["_active"], _thread.get_ident()
        active[ident] = self.thread
        replace(self.thread, _ident=ident)
        try:
            self.thread.run()
        except BaseException:
            vars(self.thread)["_invoke_excepthook"](self.thread)
        finally:
            del active[ident]
            simulator.workers.remove(self)
            self._suspended.release()

    def resume(self) -> None:
        simulator.running = self
        self._resumed.release()
        self._suspended.acquire()
        simulator.running = None

    def suspend(self, is_ready: Callable[[], bool], wake: float) -> None:
        if _thread.get_ident() == threading.main_thread().ident:
            simulator.escape("waited in a signal handler that interrupted a thread", "only set a flag in the handler")
        self.is_ready, self.wake = is_ready, wake
        self._suspended.release()
        self._resumed.acquire()


class Lock:
    """A lock that waits in simulated time. Conditions, events, queues and futures are built on it."""

    def __init__(self) -> None:
        self._lock = _thread.allocate_lock()

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if blocking and self.locked():
            simulator.block(lambda: not self.locked(), None if timeout < 0 else timeout)
        return self._lock.acquire(False)

    def release(self) -> None:
        self._lock.release()

    def locked(self) -> bool:
        return self._lock.locked()

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_error: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._lock = _thread.allocate_lock()


class Selector(selectors.SelectSelector):
    """Waits for the simulator. The event loop registers only the socket through which signals and threads wake it."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if len(self.get_map()) > 1:
            simulator.escape(*REAL_DESCRIPTOR)
        poll = functools.partial(super().select, 0)
        if simulator.running:
            simulator.block(lambda: bool(poll()), timeout)
            return poll()
        events = poll()
        simulator.wait(0 if events else timeout)
        return events


class Poll:
    """The object that `select.poll` returns."""

    _create = select.poll

    def __init__(self) -> None:
        self._poll = Poll._create()
        self._registered = 0
        self.modify = self._poll.modify

    def register(self, descriptor: Any, *mask: int) -> None:
        self._poll.register(descriptor, *mask)
        self._registered += 1

    def unregister(self, descriptor: Any) -> None:
        self._poll.unregister(descriptor)
        self._registered -= 1

    def poll(self, milliseconds: float | None = None, /) -> list[tuple[int, int]]:
        ready = self._poll.poll(0)
        if not ready and milliseconds != 0:
            seconds = None if milliseconds is None or milliseconds < 0 else milliseconds / 1000
            wait_without_events(self._registered > 0, seconds)
        return ready


class Socket:
    """The socket of a transport. An unconnected socket checks and stores its options, which have no effect."""

    family, type, proto = socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP

    def __init__(self, local: tuple[str, int], peer: tuple[str, int]) -> None:
        options = socket.socket(self.family, self.type, self.proto)
        options.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        weakref.finalize(self, options.close)
        self.getsockopt, self.setsockopt, self.fileno = options.getsockopt, options.setsockopt, options.fileno
        self.getsockname, self.getpeername, self.gettimeout = lambda: local, lambda: peer, lambda: 0

    def __getattr__(self, name: str) -> NoReturn:
        if hasattr(TransportSocket, name):
            unsupported(f"socket.{name}")
        raise AttributeError(name)


class Transport(asyncio.Transport):
    """A simulated TCP connection. Writes never block."""

    def __init__(self, loop: asyncio.AbstractEventLoop, port: int) -> None:
        simulator.last_id += 1
        local, peer = (LOOPBACK, FIRST_LOCAL_PORT + simulator.last_id), (LOOPBACK, port)
        super().__init__({"peername": peer, "sockname": local, "socket": Socket(local, peer)})
        self.opened: asyncio.Future[None] = loop.create_future()
        self._id = simulator.last_id
        self._loop = loop
        self._protocol: Any = None
        self._is_paused = False
        self._has_written_eof = False
        self._write_limits = (WRITE_BUFFER_BYTES // 4, WRITE_BUFFER_BYTES)
        self._unread: deque[tuple[str, bytes]] = deque()
        simulator.transports[self._id] = self
        simulator.send(f"DIAL {self._id}")

    def deliver(self, verb: str, data: bytes) -> None:
        if self._protocol is not None:
            self._unread.append((verb, data))
            self._loop.call_soon(self._read)
        elif self.opened.done():
            self.close()
        elif verb == "OPEN":
            self.opened.set_result(None)
        else:
            message = f"Connect call failed {self.get_extra_info('peername')}"
            self.opened.set_exception(ConnectionRefusedError(errno.ECONNREFUSED, message))

    def _read(self) -> None:
        try:
            self._pass_to_protocol()
        except Exception as error:
            # As in the real transport, an exception in the protocol ends the connection.
            if not isinstance(error, OSError):
                message = "Fatal error: protocol.data_received() call failed."
                context = {"message": message, "exception": error, "transport": self, "protocol": self._protocol}
                self._loop.call_exception_handler(context)
            self._end(error)

    def _pass_to_protocol(self) -> None:
        while self._unread and not self._is_paused and not self.is_closing():
            verb, data = self._unread.popleft()
            if verb == "RESET":
                self._end(ConnectionResetError(errno.ECONNRESET, "Connection reset by peer"))
            elif verb == "END":
                if not self._protocol.eof_received():
                    self.close()
            elif isinstance(self._protocol, asyncio.BufferedProtocol):
                buffer = memoryview(self._protocol.get_buffer(len(data)))
                length = min(len(buffer), len(data))
                buffer[:length] = data[:length]
                if length < len(data):
                    self._unread.appendleft((verb, data[length:]))
                self._protocol.buffer_updated(length)
            else:
                self._protocol.data_received(data)

    def _end(self, error: Exception | None) -> None:
        if simulator.transports.pop(self._id, None):
            simulator.send(f"CLOSE {self._id}")
            if self._protocol is not None and not self._loop.is_closed():
                self._loop.call_soon(self._protocol.connection_lost, error)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not isinstance(data, bytes | bytearray | memoryview):
            raise TypeError(f"data argument must be a bytes-like object, not {type(data).__name__!r}")
        if self._has_written_eof:
            raise RuntimeError("Cannot call write() after write_eof()")
        if not self.is_closing():
            simulator.send(f"WRITE {self._id}", bytes(data))

    def write_eof(self) -> None:
        if not self.is_closing() and not self._has_written_eof:
            self._has_written_eof = True
            simulator.send(f"SHUTDOWN {self._id}")

    def close(self) -> None:
        self._end(None)

    def abort(self) -> None:
        self._end(None)

    def is_closing(self) -> bool:
        return self._id not in simulator.transports

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._loop.call_soon(self._read)

    def is_reading(self) -> bool:
        return not self._is_paused and not self.is_closing()

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def can_write_eof(self) -> bool:
        return True

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = WRITE_BUFFER_BYTES if low is None else 4 * low
        if low is None:
            low = high // 4
        if not high >= low >= 0:
            raise ValueError(f"high ({high!r}) must be >= low ({low!r}) must be >= 0")
        self._write_limits = (low, high)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._write_limits


async def create_connection(
    loop: asyncio.AbstractEventLoop,
    protocol_factory: Callable[[], asyncio.BaseProtocol],
    host: str = "",
    port: int | str = 0,
    *,
    ssl: object = None,
    **_options: object,
) -> tuple[Transport, asyncio.BaseProtocol]:
    if ssl or int(port or 0) not in SIMULATED_PORTS:
        what = f"connected to {host}:{port}{' with TLS' if ssl else ''}"
        simulator.escape(what, f"only NATS_URL is simulated, so {SKIP}")
    if simulator.running:
        simulator.escape("opened a connection in a thread or an executor job", "connect on the main thread")
    transport = Transport(loop, int(port))
    try:
        await transport.opened
    except BaseException:
        transport.close()
        raise
    protocol = protocol_factory()
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    return transport, protocol


def unsupported(name: str, *_arguments: object, **_options: object) -> NoReturn:
    simulator.escape(f"used {name}", f"that is not simulated, so {SKIP}")


def getaddrinfo(_host: object, port: int | str | None, *_arguments: object, **_options: object) -> list[object]:
    return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (LOOPBACK, int(port or 0)))]


def replace(target: object, **attributes: object) -> None:
    for name, value in attributes.items():
        setattr(target, name, value)


def simulate_clocks() -> None:
    def seconds() -> float:
        return simulator.read_clock() / 1e9

    nanoseconds = simulator.read_clock
    replace(time, monotonic=seconds, perf_counter=seconds, monotonic_ns=nanoseconds, perf_counter_ns=nanoseconds)
    replace(time, time=lambda: EPOCH_NS / 1e9 + seconds(), time_ns=lambda: EPOCH_NS + nanoseconds())
    replace(time, sleep=simulator.sleep)
    real_times = os.times
    replace(os, times=lambda: os.times_result((*real_times()[:4], seconds())))
    real_clock_ns = time.clock_gettime_ns

    def clock_ns(clock: int) -> int:
        if clock in (time.CLOCK_REALTIME, time.CLOCK_TAI):
            return time.time_ns()
        is_monotonic = clock in (time.CLOCK_MONOTONIC, time.CLOCK_MONOTONIC_RAW, time.CLOCK_BOOTTIME)
        return nanoseconds() if is_monotonic else real_clock_ns(clock)

    replace(time, clock_gettime_ns=clock_ns, clock_gettime=lambda clock: clock_ns(clock) / 1e9)


def simulate_calendar() -> None:
    """Without an argument, these functions would read the system's clock."""
    gmtime, localtime, ctime, asctime, strftime = time.gmtime, time.localtime, time.ctime, time.asctime, time.strftime

    def or_now(convert: Callable[[float], object], seconds: float | None = None, /) -> object:
        return convert(time.time() if seconds is None else seconds)

    def or_local_time(convert: Callable[..., str], required: int, /, *arguments: object) -> str:
        return convert(*arguments, time.localtime()) if len(arguments) == required else convert(*arguments)

    replace(time, gmtime=Builtin(or_now, gmtime), localtime=Builtin(or_now, localtime), ctime=Builtin(or_now, ctime))
    replace(time, asctime=Builtin(or_local_time, asctime, 0), strftime=Builtin(or_local_time, strftime, 1))


def simulate_waits() -> None:
    """A wait without file descriptors is a sleep. Nothing in simulated time can make a real one ready."""
    real_sigtimedwait = signal.sigtimedwait

    def simulated_select(
        readers: Iterable[Any], writers: Iterable[Any], errors: Iterable[Any], timeout: float | None = None, /
    ) -> tuple[list[Any], list[Any], list[Any]]:
        lists = list(readers), list(writers), list(errors)
        ready = real_select(*lists, 0 if timeout is None else min(timeout, 0))
        if not any(ready) and timeout != 0:
            wait_without_events(any(lists), timeout)
        return ready

    def sigtimedwait(signals: Iterable[int], timeout: float, /) -> signal.struct_siginfo | None:
        pending = real_sigtimedwait(signals, min(timeout, 0))
        return pending if pending is not None or timeout == 0 else unsupported("signal.sigtimedwait")

    replace(select, select=Builtin(simulated_select), poll=Builtin(Poll), epoll=Builtin(unsupported, "select.epoll"))
    replace(selectors.SelectSelector, _select=select.select)
    replace(selectors.PollSelector, _selector_cls=Poll)
    replace(selectors.EpollSelector, _selector_cls=select.epoll)
    replace(signal, sigtimedwait=sigtimedwait)


def wait_without_events(has_descriptors: bool, seconds: float | None) -> None:
    if has_descriptors:
        simulator.escape(*REAL_DESCRIPTOR)
    elif seconds is None:
        simulator.block(lambda: False, None)
    else:
        simulator.sleep(seconds)


def simulate_threads() -> None:
    def start_thread(thread: threading.Thread) -> None:
        started = vars(thread)["_started"]
        if started.is_set():
            raise RuntimeError("threads can only be started once")
        started.set()
        Worker(thread)

    def is_alive(thread: threading.Thread) -> bool:
        return thread is threading.main_thread() or any(worker.thread is thread for worker in simulator.workers)

    def join(thread: threading.Thread, timeout: float | None = None) -> None:
        simulator.block(lambda: not is_alive(thread), timeout)

    def join_all() -> None:
        simulator.block(lambda: all(worker.thread.daemon for worker in simulator.workers), None)

    # This runs where the interpreter waits for real threads, after the executors have told theirs to end.
    vars(threading)["_threading_atexits"].insert(0, join_all)
    replace(threading.Thread, start=start_thread, is_alive=is_alive, join=join)
    # Python 3.11 has no audit event for this.
    replace(_thread, start_new_thread=lambda *_arguments: simulator.escape(*THREAD))
    # Without their C versions, these classes use `Lock`.
    replace(threading, Lock=Lock, _allocate_lock=Lock, _CRLock=None, _time=time.monotonic)
    replace(queue, SimpleQueue=vars(queue)["_PySimpleQueue"], time=time.monotonic)


def simulate_semaphores(module: ModuleType) -> None:
    """Loggers and progress bars use the locks of `multiprocessing` between threads, in case there are processes."""

    def acquire(semaphore: Any, block: bool = True, timeout: float | None = None) -> bool:
        if semaphore.acquire(False):
            return True
        if block:
            simulator.block(lambda: not semaphore._is_zero(), timeout)
        return bool(semaphore.acquire(False))

    def make_methods(lock: Any) -> None:
        replace(lock, acquire=functools.partial(acquire, lock._semlock), release=lock._semlock.release)

    replace(module.SemLock, _make_methods=make_methods, __enter__=lambda lock: lock.acquire())


def simulate_pipes(module: ModuleType) -> None:
    """The same for its queues, whose other end can only be in this process."""

    def read(descriptor: int, length: int) -> bytes:
        simulator.block(lambda: bool(real_select([descriptor], [], [], 0)[0]), None)
        return os.read(descriptor, length)

    def write(descriptor: int, data: bytes) -> int:
        simulator.block(lambda: bool(real_select([], [descriptor], [], 0)[1]), None)
        return os.write(descriptor, data[: select.PIPE_BUF])

    pipe = module.Connection
    replace(pipe, _recv=functools.partialmethod(pipe._recv, read=read))
    replace(pipe, _send=functools.partialmethod(pipe._send, write=write))


def forbid_unsupported() -> None:
    """These would use real time, or fail on a simulated connection, and the program would get the blame."""
    for name in ("alarm", "setitimer", "pause"):
        setattr(signal, name, functools.partial(unsupported, f"signal.{name}"))
    for name in ("sendfile", "start_tls"):
        setattr(asyncio.BaseEventLoop, name, staticmethod(functools.partial(unsupported, f"loop.{name}")))


def seed_randomness() -> None:
    source = random.Random(int(os.environ["TIDEGATE_SEED"]))
    seed = random.Random.seed

    def seed_from_source(self: random.Random, a: Any = None, version: int = 2) -> None:
        seed(self, source.getrandbits(64) if a is None else a, version)

    replace(os, urandom=source.randbytes)
    replace(random, _urandom=source.randbytes)
    replace(random.Random, seed=seed_from_source)
    random.seed(source.getrandbits(64))


def report(
    source: str,
    call: str,
    count: int | None = None,
    error: object = None,
    batch: str | None = None,
    kind: str | None = None,
) -> None:
    """Reports what a call of a fast publisher returned."""
    if source != simulator.source:
        simulator.source = source
        simulator.send(f"PACKAGE {source}".rstrip())
    text = "" if error is None else f"{type(error).__name__}: {error}"
    line = f"RETURN {call} {batch or '-'} {'-' if count is None else count}"
    simulator.send(f"{line} {kind}" if kind else line, text.encode(errors="replace"))


def audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "_thread.start_new_thread" and isinstance(getattr(arguments[0], "__self__", None), Worker):
        return
    if event in ESCAPES:
        simulator.escape(*ESCAPES[event])
    elif event == "tidegate.report":
        report("", *arguments)
    elif event == "import" and arguments[0] == "uvloop.loop":
        simulator.escape("loaded uvloop", f"only the standard event loop is simulated, so {SKIP}")


def count_in(*results: object) -> int | None:
    """The first final count or acknowledged sequence in the results of a known client."""
    names = ("batch_size", "count", "ack_sequence", "last_ack_sequence")
    values = (getattr(result, name, None) for result in results for name in names)
    return next((value for value in values if isinstance(value, int)), None)


def watched(method: Callable[..., Awaitable[object]], source: str, call: str) -> Callable[..., Awaitable[object]]:
    @functools.wraps(method)
    async def reporting(batch: Any, *arguments: object, **options: object) -> object:
        try:
            result = await method(batch, *arguments, **options)
        except Exception as error:
            # Other exceptions are the application's own.
            if type(error).__module__.startswith("nats"):
                count = count_in(getattr(error, "publish_ack", None), getattr(batch, "ack", None), batch)
                report(source, call, count, error, batch.batch_id, ERROR_KINDS.get(type(error).__name__))
            raise
        if result is not None:
            report(source, call, count_in(result), None, batch.batch_id)
        return result

    return reporting


def package_of(module: ModuleType) -> str:
    """The name and version of the package that was installed with this very file, or nothing."""
    name, folder = KNOWN_CLIENTS[module.__name__], module.__file__ or ""
    for _ in module.__name__.split("."):
        folder = os.path.dirname(folder)
    prefix, suffix = f"{name.replace('-', '_')}-", ".dist-info"
    found = glob.glob(f"{prefix}*{suffix}", root_dir=folder)
    return f"{name} {found[0].removeprefix(prefix).removesuffix(suffix)}" if len(found) == 1 else ""


def watch_client(module: ModuleType) -> None:
    publisher, source = getattr(module, "FastPublisher", object), package_of(module)
    for method in ("add", "add_message", "commit", "commit_message", "close"):
        if hasattr(publisher, method):
            call = "add" if method.startswith("add") else "commit"
            setattr(publisher, method, watched(getattr(publisher, method), source, call))


# What to change in a module once it is imported.
PATCHES: dict[str, Callable[[ModuleType], None]] = {
    "multiprocessing.connection": simulate_pipes,
    "multiprocessing.synchronize": simulate_semaphores,
    **dict.fromkeys(KNOWN_CLIENTS, watch_client),
}


class PatchingFinder:
    """Applies `PATCHES`."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        spec = importlib.machinery.PathFinder.find_spec(name, path, target) if name in PATCHES else None
        if spec is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_wrap(module: ModuleType) -> None:
            execute(module)
            PATCHES[name](module)

        replace(spec.loader, exec_module=execute_and_wrap)
        return spec


def run_shadowed_module() -> None:
    """Runs the installation's own sitecustomize, which this file hides."""
    path = [folder for folder in sys.path if folder != os.path.dirname(__file__)]
    spec = importlib.machinery.PathFinder.find_spec("sitecustomize", path)
    if spec is not None and spec.loader is not None:
        spec.loader.exec_module(importlib.util.module_from_spec(spec))


def flush_before_exit() -> None:
    """A real socket has sent what was written to it, however the program ends."""
    real_exit = os._exit

    def flush_and_exit(status: int) -> NoReturn:
        with contextlib.suppress(OSError):
            simulator.flush()
        real_exit(status)

    replace(os, _exit=flush_and_exit)
    atexit.register(simulator.flush)


def start() -> None:
    simulate_clocks()
    simulate_calendar()
    simulate_waits()
    seed_randomness()
    replace(selectors, DefaultSelector=Selector)
    replace(socket, getaddrinfo=getaddrinfo, gethostbyname=lambda _name: LOOPBACK)
    replace(asyncio.BaseEventLoop, create_connection=create_connection)
    simulate_threads()
    forbid_unsupported()
    sys.meta_path.insert(0, PatchingFinder())
    sys.addaudithook(audit)
    flush_before_exit()
    simulator.end_turn(f"HELLO {VERSION}")


run_shadowed_module()
if "TIDEGATE_INPUT" in os.environ and os.path.basename(sys.argv[0]) not in LAUNCHERS:
    simulator = Simulator()
    start()
