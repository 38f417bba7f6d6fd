// Runs a Node.js program in simulated time. tidegate loads this file through NODE_OPTIONS;
// docs/internals/lockstep.md specifies the protocol.
//
// Timers and sockets are replaced by objects that do not keep the real event loop alive. The loop therefore drains, and
// emits `beforeExit`, exactly when the program waits for the simulation.

const { AsyncResource } = require("node:async_hooks");
const fs = require("node:fs");
const Module = require("node:module");
const net = require("node:net");
const { join } = require("node:path");
const timers = require("node:timers");

const VERSION = 1;
const EPOCH_MS = 1_800_000_000_000;
const NS_PER_MS = 1e6;
const MAX_DELAY_MS = 2 ** 31 - 1;
/** The port in NATS_URL, and the default port of NATS. */
const SIMULATED_PORTS = [1, 4222];
/** These start the program under test, and run in real time. */
const LAUNCHERS = /(^|\/)((npm|npx|pnpm|yarn|corepack)(-cli)?(\.c?js)?|\.?bin\/tsx|tsx\/dist\/cli\.mjs)$/;
/** The socket through which tsx's launcher forwards signals. The program runs without it. */
const TSX_PIPE = /\/tsx-[^/]+\/\d+\.pipe$/;
/**
 * The packages whose threads and subprocesses run for real: tsx's compiler, and the transport of pino. They keep the
 * event loop alive or block while the program depends on them, so their work takes no simulated time.
 */
const HELPERS = /\/node_modules\/(esbuild|thread-stream)\//;
/** The remedy for what a simulation can do without. */
const SKIP = "skip that when TIDEGATE_SCENARIO is set";
/** Enough to reach the application through the frames of a library. */
const STACK_DEPTH = 50;

/** Fewer iterations of the event loop between two waits are ordinary work, which takes no time. */
const FREE_ITERATIONS = 1000;
/** Beyond those, this many iterations take 0.1 ms, about as in real time. */
const ITERATIONS_PER_STEP = 100;
/** This many readings of the clock within one turn take 0.1 ms. */
const READINGS_PER_STEP = 10_000;
const POLLING_STEP_NS = 100_000;
/** A step is at least this share of the time spent polling, so that a long wait costs little wall time. */
const POLLING_GROWTH = 1 / 1000;

const { setImmediate: realImmediate } = timers;

/** Nanoseconds since the start. */
let now = 0;

/** The two pipes to the simulator. */
class Channel {
  #input = fs.openSync(process.env.TIDEGATE_INPUT ?? "", "r");
  #output = fs.openSync(process.env.TIDEGATE_OUTPUT ?? "", "w");
  #chunk = Buffer.alloc(1 << 16);
  #unread = Buffer.alloc(0);
  /** @type {Uint8Array[]} */
  #unsent = [];

  /**
   * @param {string} line
   * @param {Uint8Array} [body]
   */
  send(line, body) {
    this.#unsent.push(Buffer.from(body ? `${line} ${body.length}\n` : `${line}\n`));
    if (body) this.#unsent.push(Buffer.from(body));
  }

  flush() {
    const bytes = Buffer.concat(this.#unsent.splice(0));
    for (let written = 0; written < bytes.length; ) written += fs.writeSync(this.#output, bytes, written);
  }

  readLine() {
    while (!this.#unread.includes("\n")) this.#fill();
    return this.read(this.#unread.indexOf("\n") + 1)
      .toString()
      .trimEnd();
  }

  /** @param {number} length */
  read(length) {
    while (this.#unread.length < length) this.#fill();
    const bytes = this.#unread.subarray(0, length);
    this.#unread = this.#unread.subarray(length);
    return bytes;
  }

  #fill() {
    const length = fs.readSync(this.#input, this.#chunk);
    if (length === 0) process.kill(process.pid, "SIGKILL");
    this.#unread = Buffer.concat([this.#unread, this.#chunk.subarray(0, length)]);
  }
}

/** @type {Channel} */
let channel;

/**
 * Replaces properties, whatever their declared types and attributes.
 * @param {object} target
 * @param {Record<string, unknown>} properties
 */
function replace(target, properties) {
  for (const [name, value] of Object.entries(properties)) {
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
  }
}

/**
 * The file and line of the calls on the stack, innermost first, except those in this file.
 * @param {number} depth
 */
function callers(depth) {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = depth;
  const { stack } = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  const frames = String(stack).matchAll(/^ +at (?:async )?(?:.*? \()?(?:file:\/\/)?(.+?:\d+):\d+\)?$/gm);
  const places = Array.from(frames, ([, place = ""]) => place);
  return places.filter((place) => !place.startsWith(__filename));
}

/** A helper has started a thread. Until then, no timer needs to be traced to its caller. */
let hasHelper = false;

/** Whether one of {@link HELPERS} made the current call, or Node.js to wait for its thread of module hooks. */
function isCalledByHelper() {
  // The frames of this file and of Node.js come first.
  const depth = 8;
  const places = callers(depth);
  if (places[0]?.startsWith("node:internal/modules/esm/hooks:")) return true;
  return HELPERS.test(places.find((place) => !place.startsWith("node:")) ?? "");
}

/**
 * Ends the run. An exception would let the program carry on.
 * @param {string} what
 * @param {string} remedy
 */
function escaped(what, remedy) {
  const places = callers(STACK_DEPTH).filter((place) => !place.startsWith("node:"));
  const [caller] = places;
  const own = places.find((place) => !place.includes("/node_modules/"));
  const where = `${caller ? ` at ${caller}` : ""}${own && own !== caller ? `, called from ${own}` : ""}`;
  channel.send("ESCAPE", Buffer.from(`${what}${where}; ${remedy}`));
  channel.flush();
  process.kill(process.pid, "SIGKILL");
}

// Timers and clocks

/** @type {Map<number, Timeout>} In the order in which they were scheduled. */
const scheduled = new Map();
let lastTimer = 0;

/** Named like the real class, which programs may print. */
class Timeout {
  #id = ++lastTimer;
  #isReferenced = true;
  #isCleared = false;
  #callback;
  #delay;
  #repeats;
  due = 0;

  /**
   * @param {(this: Timeout) => void} callback
   * @param {unknown} delay In milliseconds.
   * @param {boolean} repeats
   */
  constructor(callback, delay, repeats) {
    const milliseconds = Number(delay);
    this.#callback = AsyncResource.bind(() => callback.call(this));
    this.#delay = (milliseconds >= 1 && milliseconds <= MAX_DELAY_MS ? Math.trunc(milliseconds) : 1) * NS_PER_MS;
    this.#repeats = repeats;
    this.refresh();
  }

  /** Runs the callback, unless an earlier one has cleared or refreshed this timer. */
  fire() {
    if (!scheduled.has(this.#id) || this.due > now) return;
    if (this.#repeats) this.refresh();
    else scheduled.delete(this.#id);
    this.#callback();
  }

  refresh() {
    if (this.#isCleared) return this;
    this.due = now + this.#delay;
    scheduled.delete(this.#id);
    scheduled.set(this.#id, this);
    reviveLoop();
    return this;
  }

  close() {
    this.#isCleared = true;
    scheduled.delete(this.#id);
    return this;
  }

  ref() {
    this.#isReferenced = true;
    return this;
  }

  unref() {
    this.#isReferenced = false;
    return this;
  }

  hasRef() {
    return this.#isReferenced;
  }

  /** Libraries read this to tell whether a timer is pending. */
  get _destroyed() {
    return !scheduled.has(this.#id);
  }

  [Symbol.toPrimitive]() {
    return this.#id;
  }

  [Symbol.dispose]() {
    this.close();
  }
}

/** @typedef {{ signal?: AbortSignal, ref?: boolean }} TimerOptions */

/** @param {AbortSignal | undefined} signal */
function abortError(signal) {
  const error = new Error("The operation was aborted", { cause: signal?.reason });
  return Object.assign(error, { name: "AbortError", code: "ABORT_ERR" });
}

/**
 * @param {number} [delay]
 * @param {unknown} [value]
 * @param {TimerOptions} [options]
 */
function sleep(delay, value, { signal, ref = true } = {}) {
  return new Promise((resolve, reject) => {
    const abort = () => {
      timer.close();
      reject(abortError(signal));
    };
    const finish = () => {
      signal?.removeEventListener("abort", abort);
      resolve(value);
    };
    const timer = new Timeout(finish, delay, false);
    if (!ref) timer.unref();
    if (signal?.aborted) abort();
    else signal?.addEventListener("abort", abort, { once: true });
  });
}

/**
 * Yields `value` at a fixed rate. Ticks accumulate while the consumer is busy.
 * @param {number} [delay]
 * @param {unknown} [value]
 * @param {TimerOptions} [options]
 */
async function* ticks(delay, value, { signal, ref = true } = {}) {
  let pending = 0;
  let wake = () => {};
  const tick = () => {
    pending++;
    wake();
  };
  const timer = new Timeout(tick, delay, true);
  const abort = () => {
    timer.close();
    wake();
  };
  if (!ref) timer.unref();
  signal?.addEventListener("abort", abort, { once: true });
  try {
    while (!signal?.aborted) {
      if (pending === 0) {
        await new Promise((resolve) => {
          wake = () => resolve(undefined);
        });
      }
      for (; pending > 0; pending--) yield value;
    }
    throw abortError(signal);
  } finally {
    timer.close();
    signal?.removeEventListener("abort", abort);
  }
}

/**
 * Wraps a function that keeps the event loop running, so that time passes if the program polls with it.
 * @template {object} T
 * @param {T & CallableFunction} schedule
 */
function watchedForPolling(schedule) {
  return new Proxy(schedule, {
    apply(target, self, parts) {
      if (!(hasHelper && isCalledByHelper())) watchIteration();
      return Reflect.apply(target, self, parts);
    },
  });
}

function simulateTimers() {
  const { setTimeout: realTimeout, clearTimeout: realClear } = timers;
  /** @type {(repeats: boolean) => (callback: (...rest: unknown[]) => void, delay: unknown, ...rest: unknown[]) => Timeout | NodeJS.Timeout} */
  const set =
    (repeats) =>
    (callback, delay, ...rest) => {
      // The real function throws its usual error.
      if (typeof callback !== "function") realTimeout(callback);
      // A helper polls its thread, which runs in real time.
      if (!repeats && hasHelper && isCalledByHelper()) return realTimeout(callback, Number(delay), ...rest);
      /** @this {Timeout} */
      function run() {
        callback.apply(this, rest);
      }
      return new Timeout(run, delay, repeats);
    };
  /** @param {unknown} timer */
  const clear = (timer) => {
    if (timer instanceof Timeout) timer.close();
    else if (typeof timer === "number" || typeof timer === "string") scheduled.get(Number(timer))?.close();
    else realClear(/** @type {NodeJS.Timeout | undefined} */ (timer));
  };
  const functions = {
    setTimeout: Object.assign(set(false), { [Symbol.for("nodejs.util.promisify.custom")]: sleep }),
    setInterval: set(true),
    setImmediate: watchedForPolling(realImmediate),
    clearTimeout: clear,
    clearInterval: clear,
  };
  replace(globalThis, functions);
  replace(timers, functions);

  const promises = require("node:timers/promises");
  replace(promises, {
    setTimeout: sleep,
    setInterval: ticks,
    setImmediate: watchedForPolling(promises.setImmediate),
  });
  replace(promises.scheduler, {
    wait: (/** @type {number} */ delay, /** @type {object} */ options) => sleep(delay, undefined, options),
    yield: watchedForPolling(promises.scheduler.yield),
  });
  replace(AbortSignal, {
    timeout(/** @type {number} */ delay) {
      const controller = new AbortController();
      const reason = new DOMException("The operation was aborted due to timeout", "TimeoutError");
      new Timeout(() => controller.abort(reason), delay, false).unref();
      return controller.signal;
    },
  });
}

function simulateClocks() {
  const wallClock = () => EPOCH_MS + Math.floor(readClock() / NS_PER_MS);
  replace(Date, { now: wallClock });
  globalThis.Date = new Proxy(Date, {
    construct: (date, parts, target) => Reflect.construct(date, parts.length ? parts : [wallClock()], target),
    apply: () => new Date().toString(),
  });
  replace(Date.prototype, { constructor: Date });
  simulateDateFormats();
  replace(performance, { now: () => readClock() / NS_PER_MS, timeOrigin: EPOCH_MS });
  const hrtime = ([seconds, nanoseconds] = [0, 0]) => {
    const elapsed = readClock() - seconds * 1e9 - nanoseconds;
    return [Math.floor(elapsed / 1e9), elapsed % 1e9];
  };
  replace(process, {
    hrtime: Object.assign(hrtime, { bigint: () => BigInt(readClock()) }),
    uptime: () => readClock() / 1e9,
  });
  const { wait } = Atomics;
  replace(Atomics, {
    wait(/** @type {Int32Array} */ array, /** @type {number} */ index, /** @type {number} */ value, delay = Infinity) {
      if (isCalledByHelper()) return wait(array, index, value, delay);
      // No other thread can notify the program, so this is a blocking sleep.
      const result = wait(array, index, value, 0);
      if (result === "timed-out") blockUntil(now + Math.ceil(delay * NS_PER_MS));
      return result;
    },
  });
}

/** Without a date, `Intl.DateTimeFormat` would format the time of V8's internal clock. */
function simulateDateFormats() {
  const { prototype } = Intl.DateTimeFormat;
  const { formatToParts } = prototype;
  const realFormat = Object.getOwnPropertyDescriptor(prototype, "format")?.get;
  /** @type {WeakMap<Intl.DateTimeFormat, (date?: Date | number) => string>} */
  const formats = new WeakMap();
  Object.defineProperty(prototype, "format", {
    // As in V8, each formatter has one bound function.
    get() {
      const format = realFormat?.call(this);
      if (!formats.has(this)) formats.set(this, (date = Date.now()) => format(date));
      return formats.get(this);
    },
  });
  replace(prototype, {
    formatToParts(date = Date.now()) {
      return formatToParts.call(this, date);
    },
  });
}

/** Gives marks, measures and events the simulated time, which Node.js would read from its internal clock. */
function simulateTimestamps() {
  const { mark, measure } = performance;
  replace(performance, {
    mark: (/** @type {string} */ name, /** @type {{ startTime?: number } | undefined} */ options) =>
      mark.call(performance, name, { ...options, startTime: options?.startTime ?? performance.now() }),
    /** @type {(name: string, from?: string | { start?: unknown, end?: unknown, duration?: number }, to?: string) => unknown} */
    measure(name, from, to) {
      const options = typeof from === "string" ? { start: from } : { ...from };
      const hasEnd = (to ?? options.end) !== undefined || options.duration !== undefined;
      const parts = hasEnd ? [name, from, to] : [name, { ...options, end: performance.now() }];
      return Reflect.apply(measure, performance, parts);
    },
  });

  /** @type {WeakMap<object, number>} An event that Node.js creates is stamped when it is first read. */
  const stamps = new WeakMap();
  /** @param {object} event */
  const stamp = (event) => {
    if (!stamps.has(event)) stamps.set(event, performance.now());
    return stamps.get(event);
  };
  Object.defineProperty(Event.prototype, "timeStamp", {
    get() {
      return stamp(this);
    },
  });
  for (const name of ["Event", "CustomEvent"]) {
    const stamping = new Proxy(Reflect.get(globalThis, name), {
      construct(type, parts, target) {
        /** @type {object} */
        const event = Reflect.construct(type, parts, target);
        stamp(event);
        return event;
      },
    });
    replace(globalThis, { [name]: stamping });
  }
}

// Randomness

function seedRandomness() {
  const crypto = require("node:crypto");
  const key = crypto.createHash("sha256").update(process.env.TIDEGATE_SEED ?? "");
  const keystream = crypto.createCipheriv("aes-256-ctr", key.digest(), Buffer.alloc(16));
  /** @param {number} length */
  const draw = (length) => keystream.update(Buffer.alloc(length));
  const random = () => draw(6).readUIntBE(0, 6) / 2 ** 48;
  /** @param {ArrayBufferView | ArrayBuffer} target */
  const fill = (target, offset = 0, size = target.byteLength - offset) => {
    const view = ArrayBuffer.isView(target) ? target : new Uint8Array(target);
    new Uint8Array(view.buffer, view.byteOffset + offset, size).set(draw(size));
    return target;
  };
  const randomUUID = () =>
    draw(16)
      .toString("hex")
      .replace(/(.{8})(.{4}).(.{3}).(.{3})/, "$1-$2-4$3-8$4-");
  /**
   * Returns the result of `compute`, or passes it to a trailing callback.
   * @param {(...numbers: number[]) => unknown} compute
   */
  const withCallback =
    (compute) =>
    (/** @type {unknown[]} */ ...parts) => {
      const result = compute(...parts.filter((part) => typeof part === "number"));
      const callback = parts.at(-1);
      return typeof callback === "function" ? process.nextTick(callback, null, result) : result;
    };

  Math.random = random;
  replace(crypto.webcrypto, { getRandomValues: fill, randomUUID });
  replace(crypto, {
    randomUUID,
    randomFillSync: fill,
    randomBytes: withCallback(draw),
    randomInt: withCallback((...bounds) => {
      const [max = 0, min = 0] = bounds.reverse();
      return min + Math.floor(random() * (max - min));
    }),
  });
}

// Sockets

const LOOPBACK = "127.0.0.1";
/** The first of the local ports that Linux assigns. */
const FIRST_LOCAL_PORT = 32_768;

/** @type {Map<number, Connection>} The connections that can still receive input. */
const connections = new Map();
/** @type {WeakSet<net.Socket>} */
const unreferenced = new WeakSet();
/** @type {WeakMap<net.Socket, Timeout>} The timers of `socket.setTimeout`. */
const idleTimers = new WeakMap();
let lastConnection = 0;

/** @typedef {(error?: Error | null) => void} Done */

/**
 * A field that Node.js keeps under a private symbol.
 * @param {net.Socket} socket
 * @param {string} name
 * @returns {unknown}
 */
function privateField(socket, name) {
  const key = Object.getOwnPropertySymbols(socket).find((symbol) => symbol.description === name);
  return key && Reflect.get(socket, key);
}

/**
 * Returns the function that passes data, or `null` at its end, to a socket's stream or to its `onread` callback.
 * @param {net.Socket} socket
 * @returns {(data: Buffer | null) => void}
 */
function receiverOf(socket) {
  /** @param {Buffer | null} data */
  const push = (data) => {
    socket.push(data);
    // This emits `end` even if nothing reads the socket.
    if (data === null) socket.read(0);
  };
  const callback = privateField(socket, "kBufferCb");
  if (typeof callback !== "function") return push;

  const generate = privateField(socket, "kBufferGen");
  /** @type {(Buffer | null)[]} */
  const unread = [];
  let isStopped = false;
  const drain = () => {
    while (unread.length > 0 && !isStopped && !socket.isPaused() && !socket.destroyed) {
      const data = unread.shift();
      if (!data) return push(null);
      /** @type {Uint8Array} */
      const buffer = typeof generate === "function" ? generate() : privateField(socket, "kBuffer");
      const length = data.copy(buffer);
      if (length < data.length) unread.unshift(data.subarray(length));
      isStopped = callback.call(socket, length, buffer) === false;
    }
  };
  replace(socket, {
    resume() {
      isStopped = false;
      realImmediate(drain);
      return net.Socket.prototype.resume.call(socket);
    },
  });
  return (data) => {
    unread.push(data);
    drain();
  };
}

/** The simulated connection of a socket, which takes the place of its handle. */
class Connection {
  #id = ++lastConnection;
  #port;
  #receive;
  #isOpen = false;
  #bytesRead = 0;
  #bytesSent = 0;
  /** @type {Done | undefined} Resumes the write or end that waits for the connection. */
  #waiting;
  socket;
  /** Delivers an input in the asynchronous context of the call that connected. */
  deliver = AsyncResource.bind((/** @type {string} */ verb, /** @type {Buffer | undefined} */ data) =>
    this.#deliver(verb, data),
  );

  /**
   * @param {net.Socket} socket
   * @param {number} port
   */
  constructor(socket, port) {
    this.socket = socket;
    this.#port = port;
    this.#receive = receiverOf(socket);
    replace(socket, {
      connecting: true,
      _read() {},
      _write: this.#write.bind(this),
      _writev: undefined,
      _final: this.#shutDown.bind(this),
      _destroy: this.#destroy.bind(this),
      resetAndDestroy: () => socket.destroy(),
      address: () => (this.#isOpen ? { address: LOOPBACK, family: "IPv4", port: FIRST_LOCAL_PORT + this.#id } : {}),
      _getpeername: () => (this.#isOpen ? { address: LOOPBACK, family: "IPv4", port } : {}),
      _getsockname: () => socket.address(),
    });
    const getters = {
      pending: () => !this.#isOpen,
      bytesRead: () => this.#bytesRead,
      bytesWritten: () => this.#bytesSent + socket.writableLength,
    };
    for (const [name, get] of Object.entries(getters)) Object.defineProperty(socket, name, { get, configurable: true });
    connections.set(this.#id, this);
    channel.send(`DIAL ${this.#id}`);
    idleTimers.get(socket)?.refresh();
    reviveLoop();
  }

  /**
   * @param {string | Buffer} chunk
   * @param {BufferEncoding} encoding
   * @param {Done} done
   */
  #write(chunk, encoding, done) {
    this.#whenOpen(done, () => {
      const bytes = typeof chunk === "string" ? Buffer.from(chunk, encoding) : chunk;
      this.#bytesSent += bytes.length;
      idleTimers.get(this.socket)?.refresh();
      channel.send(`WRITE ${this.#id}`, bytes);
    });
  }

  /** @param {Done} done */
  #shutDown(done) {
    this.#whenOpen(done, () => channel.send(`SHUTDOWN ${this.#id}`));
  }

  /**
   * @param {Done} done
   * @param {() => void} action
   */
  #whenOpen(done, action) {
    /** @type {Done} */
    const resume = (error) => {
      this.#waiting = undefined;
      if (!error) action();
      done(error);
    };
    if (this.#isOpen) resume();
    else this.#waiting = resume;
  }

  /**
   * @param {Error | null} error
   * @param {Done} done
   */
  #destroy(error, done) {
    if (connections.delete(this.#id)) channel.send(`CLOSE ${this.#id}`);
    this.#isOpen = false;
    replace(this.socket, { connecting: false });
    idleTimers.get(this.socket)?.close();
    done(error);
    realImmediate(() => {
      const message = "Socket closed before the connection was established";
      this.#waiting?.(Object.assign(new Error(message), { code: "ERR_SOCKET_CLOSED_BEFORE_CONNECTION" }));
      this.socket.emit("close", Boolean(error));
    });
  }

  /**
   * @param {string} verb
   * @param {Buffer | undefined} data
   */
  #deliver(verb, data) {
    const { socket } = this;
    idleTimers.get(socket)?.refresh();
    if (verb === "DATA") {
      this.#bytesRead += data?.length ?? 0;
      if (data) this.#receive(data);
    } else if (verb === "OPEN") {
      this.#isOpen = true;
      replace(socket, { connecting: false });
      this.#waiting?.();
      socket.emit("connect");
      socket.emit("ready");
    } else if (verb === "END") {
      connections.delete(this.#id);
      this.#receive(null);
    } else {
      connections.delete(this.#id);
      socket.destroy(this.#resetError());
    }
  }

  #resetError() {
    const { ECONNREFUSED, ECONNRESET } = require("node:os").constants.errno;
    if (this.#isOpen) {
      return Object.assign(new Error("read ECONNRESET"), { errno: -ECONNRESET, code: "ECONNRESET", syscall: "read" });
    }
    const error = new Error(`connect ECONNREFUSED ${LOOPBACK}:${this.#port}`);
    const details = { errno: -ECONNREFUSED, code: "ECONNREFUSED", syscall: "connect" };
    return Object.assign(error, details, { address: LOOPBACK, port: this.#port });
  }
}

/**
 * Replaces `net.Socket.prototype.connect`.
 * @this {net.Socket}
 * @param {unknown[]} parts
 */
function connect(...parts) {
  const [first, second] = parts.flat();
  /** @type {{ port?: unknown, host?: unknown, path?: unknown }} */
  const { port, host, path } = typeof first === "object" && first ? first : { port: first, host: second };
  if (typeof path === "string" && TSX_PIPE.test(path)) {
    return this.destroy(Object.assign(new Error(`connect ENOENT ${path}`), { code: "ENOENT" }));
  }
  if ("encrypted" in this || !SIMULATED_PORTS.includes(Number(port))) {
    const address = path ?? `${typeof host === "string" ? host : "localhost"}:${port}`;
    const what = `connected to ${address}${"encrypted" in this ? " with TLS" : ""}`;
    escaped(what, `only NATS_URL is simulated, so ${SKIP}`);
  }
  const callback = parts.flat().findLast((part) => typeof part === "function");
  if (callback) this.once("connect", () => callback.call(this));
  // As in the real method, a closed socket can connect again.
  if (this.destroyed) Reflect.apply(Reflect.get(this, "_undestroy"), this, []);
  Reflect.deleteProperty(this, "write");
  new Connection(this, Number(port));
  return this;
}

/** Replaces the methods that a program may call before it connects. */
function simulateSockets() {
  const { ref, unref } = net.Socket.prototype;
  /** @param {net.Socket} socket */
  const hasHandle = (socket) => Boolean(Reflect.get(socket, "_handle"));
  replace(net.Socket.prototype, {
    connect,
    /** @this {net.Socket} */
    ref() {
      unreferenced.delete(this);
      return hasHandle(this) ? ref.call(this) : this;
    },
    /** @this {net.Socket} */
    unref() {
      unreferenced.add(this);
      return hasHandle(this) ? unref.call(this) : this;
    },
    /**
     * @this {net.Socket}
     * @param {number} delay
     * @param {() => void} [callback]
     */
    setTimeout(delay, callback) {
      if (this.destroyed) return this;
      replace(this, { timeout: delay });
      idleTimers.get(this)?.close();
      if (delay > 0) idleTimers.set(this, new Timeout(() => this.emit("timeout"), delay, false).unref());
      if (callback && delay > 0) this.once("timeout", callback);
      else if (callback) this.removeListener("timeout", callback);
      return this;
    },
  });
}

function simulateNetwork() {
  simulateSockets();
  const dns = require("node:dns");
  const loopback = { address: LOOPBACK, family: 4 };
  replace(dns, {
    /** @type {(name: string, options: { all?: boolean } | (() => void), callback?: () => void) => void} */
    lookup(_name, options, callback) {
      const done = typeof options === "function" ? options : (callback ?? (() => {}));
      if (typeof options === "object" && options?.all) process.nextTick(done, null, [loopback]);
      else process.nextTick(done, null, loopback.address, loopback.family);
    },
  });
  replace(dns.promises, {
    lookup: async (/** @type {string} */ _name, { all = false } = {}) => (all ? [loopback] : loopback),
  });
  for (const resolver of [dns, dns.promises, dns.Resolver.prototype, dns.promises.Resolver.prototype]) {
    const queries = Object.keys(resolver).filter((name) => /^(resolve|reverse)/.test(name));
    forbid(resolver, queries, "sent a DNS query", "use dns.lookup");
  }
}

/**
 * @param {object} target
 * @param {string[]} names
 * @param {string} what
 * @param {string} remedy
 */
function forbid(target, names, what, remedy) {
  const check = () => {
    if (!isCalledByHelper()) escaped(what, remedy);
  };
  /** @type {ProxyHandler<(...parts: unknown[]) => unknown>} */
  const traps = {
    apply(real, self, parts) {
      check();
      return Reflect.apply(real, self, parts);
    },
    construct(real, parts, type) {
      check();
      hasHelper = true;
      return Reflect.construct(real, parts, type);
    },
  };
  for (const name of names) replace(target, { [name]: new Proxy(Reflect.get(target, name), traps) });
}

function forbidEscapes() {
  const processes = require("node:child_process");
  const beforehand = `run it before tidegate, or ${SKIP}`;
  forbid(processes.ChildProcess.prototype, ["spawn"], "started a subprocess", beforehand);
  forbid(processes, ["spawnSync", "execSync", "execFileSync"], "started a subprocess", beforehand);
  forbid(require("node:worker_threads"), ["Worker"], "started a thread", `do its work on the main thread, or ${SKIP}`);
  forbid(net.Server.prototype, ["listen"], "listened on a real socket", SKIP);
  forbid(require("node:dgram").Socket.prototype, ["bind", "connect", "send"], "used a UDP socket", SKIP);
  forbid(Atomics, ["waitAsync"], "used Atomics.waitAsync", "that is not simulated, so use a timer");
  forbid(performance, ["timerify"], "used performance.timerify", "that is not simulated, so use performance.now");
}

// Results of calls

/** @typedef {"timeout" | "no-responders" | "unknown-batch" | "rejected" | "in-doubt" | "other"} ErrorKind */

/** The error code of JetStream for an unknown batch ID. */
const BATCH_UNKNOWN = 10208;

/** The name and version of the package that the last reported call returned from. Empty for the application. */
let lastSource = "";

/**
 * Reports what a call of a fast publisher returned.
 * @param {string} source
 * @param {"add" | "commit"} call
 * @param {{ count?: number, error?: unknown, batch?: string, kind?: ErrorKind }} [result]
 */
function report(source, call, { count, error, batch, kind } = {}) {
  if (source !== lastSource) channel.send(`PACKAGE ${source}`.trimEnd());
  lastSource = source;
  const line = `RETURN ${call} ${batch ?? "-"} ${count ?? "-"}${kind ? ` ${kind}` : ""}`;
  // An empty body would mean success.
  channel.send(line, Buffer.from(error == null ? "" : String(error) || "error"));
}

/**
 * The kind of an error of `@nats-io/jetstream`, if its class shows one.
 * @param {unknown} error
 * @returns {ErrorKind | undefined}
 */
function kindOf(error) {
  if (!(error instanceof Error)) return undefined;
  if (error.name === "TimeoutError") return "timeout";
  if (error instanceof SyntaxError) return "other";
  if (Reflect.get(error, "code") === BATCH_UNKNOWN) return "unknown-batch";
  if (error.name === "JetStreamApiError") return "rejected";
  return error.name === "NoResponders" ? "no-responders" : kindOf(error.cause);
}

/**
 * The parts of a batch of `@nats-io/jetstream` that are observed.
 * @typedef {(...parts: unknown[]) => Promise<{ ackSeq?: number, count?: number }>} Call
 * @typedef {{ batch: string, add: Call, last: Call, end: Call, done: Call }} FastIngest
 */

/**
 * The name and version of the package whose `lib` folder this is, or nothing if it has no manifest.
 * @param {string} folder
 */
function packageOf(folder) {
  try {
    const { name, version } = JSON.parse(fs.readFileSync(join(folder, "..", "package.json"), "utf8"));
    return /^\S{1,100} \S{1,100}$/.test(`${name} ${version}`) ? `${name} ${version}` : "";
  } catch {
    return "";
  }
}

/**
 * @param {string} source
 * @param {FastIngest} batch
 */
function watch(source, batch) {
  /** @type {number | undefined} */
  let finalCount;
  batch.done().then(
    (ack) => {
      finalCount = ack.count;
    },
    () => {},
  );
  for (const method of /** @type {const} */ (["add", "last", "end"])) {
    const [original, call] = [batch[method], method === "add" ? method : /** @type {const} */ ("commit")];
    batch[method] = (...parts) =>
      original.apply(batch, parts).then(
        (result) => {
          report(source, call, { batch: batch.batch, count: result.ackSeq ?? result.count });
          return result;
        },
        (error) => {
          report(source, call, { batch: batch.batch, count: finalCount, error, kind: kindOf(error) });
          throw error;
        },
      );
  }
}

/** Reports the calls of `@nats-io/jetstream` once it is loaded. */
function watchKnownClients() {
  const load = Module.prototype.require;
  /** @type {(this: Module, id: string) => unknown} */
  function watchingRequire(id) {
    const exports = load.call(this, id);
    const start = /\/jsclient(\.js)?$/.test(id) && exports.startFastIngest;
    if (typeof start !== "function" || start.name === "watchedStart") return exports;
    const source = packageOf(this.path);
    exports.startFastIngest = async function watchedStart(/** @type {unknown[]} */ ...parts) {
      /** @type {FastIngest} */
      const batch = await start(...parts).catch((/** @type {unknown} */ error) => {
        report(source, "add", { error, kind: kindOf(error) });
        throw error;
      });
      report(source, "add", { batch: batch.batch });
      watch(source, batch);
      return batch;
    };
    return exports;
  }
  replace(Module.prototype, { require: watchingRequire });
}

// Turns

/** @type {(() => void)[]} The inputs that have arrived, but have not been delivered. */
const inputs = [];
/** The iterations of the event loop since the program last waited, and the time at which that wait ended. */
let iterations = 0;
let busySince = 0;
let isIterationWatched = false;
/** The readings of the clock in this turn. */
let readings = 0;
/** The program's `beforeExit` listeners have run. */
let isExiting = false;

/** Reads the frames that start a turn. */
function receive() {
  for (;;) {
    const [verb = "", first, second] = channel.readLine().split(" ");
    if (verb === "RUN") {
      now = Number(first);
      readings = 0;
      return;
    }
    const data = verb === "DATA" ? channel.read(Number(second)) : undefined;
    inputs.push(() => connections.get(Number(first))?.deliver(verb, data));
  }
}

/**
 * Ends the turn. The next starts with an input, or at `wake`.
 * @param {number} wake
 */
function endTurn(wake) {
  channel.send(`IDLE ${Number.isFinite(wake) ? wake : "never"}`);
  channel.flush();
  receive();
}

/**
 * Lets time pass without running timers or delivering inputs.
 * @param {number} wake
 */
function blockUntil(wake) {
  while (now < wake) endTurn(wake);
}

/** When a program that polls should next see the clock. */
function nextPoll() {
  return now + Math.max(POLLING_STEP_NS, Math.floor((now - busySince) * POLLING_GROWTH));
}

/** Returns the time, which passes if the program does nothing but read it. */
function readClock() {
  if (++readings >= READINGS_PER_STEP) blockUntil(nextPoll());
  return now;
}

/** Schedules the timers that are due and then the inputs, after waiting until `limit` at most if there are none. */
function runNext(limit = Infinity) {
  const pending = [...scheduled.values()];
  const wake = pending.reduce((earliest, timer) => Math.min(earliest, timer.due), limit);
  if (inputs.length === 0 && wake > now) endTurn(wake);
  const due = pending.filter((timer) => timer.due <= now).sort((first, second) => first.due - second.due);
  for (const timer of due) realImmediate(() => timer.fire());
  for (const input of inputs.splice(0)) realImmediate(input);
}

/** Counts this iteration of the event loop. A program that polls never lets the loop drain. */
function watchIteration() {
  if (isIterationWatched) return;
  isIterationWatched = true;
  realImmediate(() => {
    isIterationWatched = false;
    iterations++;
    if (iterations >= FREE_ITERATIONS && iterations % ITERATIONS_PER_STEP === 0) runNext(nextPoll());
  });
}

/** A timer or connection that a `beforeExit` listener creates must keep the program running. */
function reviveLoop() {
  // By the end of this tick, it is known whether the program has unreferenced it.
  if (isExiting) process.nextTick(() => isAlive() && realImmediate(() => {}));
}

function isAlive() {
  return (
    [...scheduled.values()].some((timer) => timer.hasRef()) ||
    [...connections.values()].some(({ socket }) => !unreferenced.has(socket))
  );
}

/** Waits for the next timer or input, once the event loop has drained. Returns `false` at the end of the program. */
function advance() {
  isExiting = !isAlive();
  if (isExiting) return false;
  runNext();
  iterations = 0;
  busySince = now;
  // The loop must drain again even if nothing is due yet.
  realImmediate(() => {});
  return true;
}

function start() {
  channel = new Channel();
  simulateTimers();
  simulateClocks();
  simulateTimestamps();
  seedRandomness();
  simulateNetwork();
  forbidEscapes();
  watchKnownClients();
  Module.syncBuiltinESMExports();
  replace(globalThis, { tidegate: { report: report.bind(undefined, "") } });

  // The program's own `beforeExit` listeners must run only at its real end.
  const emit = process.emit;
  replace(process, {
    emit(/** @type {string} */ event, /** @type {unknown[]} */ ...parts) {
      if (event === "beforeExit" && advance()) return true;
      const result = Reflect.apply(emit, process, [event, ...parts]);
      if (event === "exit") channel.flush();
      return result;
    },
  });
  channel.send(`HELLO ${VERSION}`);
  channel.flush();
  receive();
}

const isProgram = require("node:worker_threads").isMainThread && !LAUNCHERS.test(process.argv[1] ?? "");
if (process.env.TIDEGATE_INPUT && isProgram) start();
