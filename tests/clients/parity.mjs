// Prints how timers and sockets behave, which must be the same in simulated and in real time.
//
// Each observation follows from the order of events, so a busy machine cannot change it.

import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { connect, Socket } from "node:net";
import * as promises from "node:timers/promises";
import { promisify } from "node:util";

const port = Number(new URL(process.env.NATS_URL).port);
const sleep = promises.setTimeout;
const seen = (name, value) => console.error("SEEN", name, JSON.stringify(value));
const closed = (socket) => new Promise((resolve) => socket.once("close", resolve));

function failure(action) {
  try {
    action();
  } catch (error) {
    return error.code;
  }
}

/** Records the events of a socket, and the lines of its data except INFO. */
function record(socket) {
  const events = [];
  for (const name of ["connect", "ready", "end", "close", "timeout"]) socket.on(name, () => events.push(name));
  socket.on("error", (error) => events.push(error.code));
  socket.on("data", (data) => events.push(...(String(data).match(/^(PONG|MSG)/gm) ?? [])));
  return events;
}

async function greeted(options = {}) {
  const socket = connect({ port, host: "127.0.0.1", ...options });
  await once(socket, "data");
  socket.write('CONNECT {"verbose":false}\r\nPING\r\n');
  await once(socket, "data");
  return socket;
}

const checks = {
  async refresh() {
    const fired = [];
    const cleared = setTimeout(() => fired.push("cleared"), 1);
    clearTimeout(cleared);
    cleared.refresh();
    setTimeout(() => fired.push("closed"), 1)
      .close()
      .refresh();
    clearTimeout(String(+setTimeout(() => fired.push("by id"), 1)));
    const again = setTimeout(() => fired.push("again"), 1);
    await sleep(5);
    again.refresh();
    await sleep(5);
    return [fired, again._destroyed, again.constructor.name];
  },
  async receiver() {
    const calls = [];
    const interval = setInterval(
      function (argument) {
        calls.push([this === interval, argument]);
        clearInterval(this);
      },
      1,
      "argument",
    );
    await sleep(10);
    clearInterval(interval);
    return calls;
  },
  async order() {
    const order = [];
    setTimeout(() => {
      order.push("first");
      clearTimeout(cancelled);
      process.nextTick(() => order.push("tick"));
    }, 2);
    const cancelled = setTimeout(() => order.push("cancelled"), 2);
    setTimeout(() => order.push("second"), 2);
    await sleep(10);
    return order;
  },
  invalid: () => [failure(() => setTimeout("code", 1)), failure(() => clearTimeout(Object.create(null)))],
  async context() {
    const storage = new AsyncLocalStorage();
    const get = (resolve) => () => resolve(storage.getStore());
    const timer = await new Promise((resolve) => storage.run("timer", () => setTimeout(get(resolve), 1)));
    const socket = storage.run("socket", () => connect(port, "127.0.0.1"));
    const connected = await new Promise((resolve) => socket.once("connect", get(resolve)));
    socket.destroy();
    return [timer, connected];
  },
  async polling() {
    const yields = [() => new Promise(setImmediate), promises.setImmediate, promisify(setImmediate)];
    for (const pause of [...yields, () => promises.scheduler.yield()]) {
      let isDue = false;
      setTimeout(() => {
        isDue = true;
      }, 2);
      while (!isDue) await pause();
    }
    const socket = connect(port, "127.0.0.1").resume();
    while (socket.bytesRead === 0) await promises.setImmediate();
    socket.destroy();
    return "ends";
  },
  async blocking() {
    let hasFired = false;
    setTimeout(() => {
      hasFired = true;
    }, 1);
    for (const end = Date.now() + 3; Date.now() < end; );
    const start = performance.now();
    const result = Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    const during = [result, performance.now() - start >= 10, hasFired];
    await sleep(1);
    return [during, hasFired];
  },
  dates() {
    const formatter = new Intl.DateTimeFormat("en", { dateStyle: "full", timeStyle: "long" });
    const isNow = (format) => {
      const [before, implicit, after] = [format(new Date()), format(), format(new Date())];
      return implicit === before || implicit === after || before !== after;
    };
    return [
      new Date().constructor === Date,
      isNow(formatter.format),
      isNow((date) => JSON.stringify(formatter.formatToParts(date))),
      formatter.format(0),
    ];
  },
  async ticks() {
    const controller = new AbortController();
    let count = 0;
    try {
      for await (const _ of promises.setInterval(1, null, { signal: controller.signal })) {
        if (++count === 1) await sleep(10);
        controller.abort();
      }
    } catch (error) {
      return [count > 1, error.code];
    }
  },
  async abort() {
    const error = await sleep(60_000, null, { signal: AbortSignal.timeout(1) }).catch((error) => error);
    return [error.name, error.cause.name, error.cause.message];
  },
  async idle() {
    const socket = await greeted();
    await new Promise((resolve) => socket.setTimeout(5, resolve));
    // Activity restarts a timer that has fired.
    socket.write("PING\r\n");
    await once(socket, "timeout");
    socket.setTimeout(0);
    const events = record(socket);
    await sleep(20);
    const early = connect({ port, host: "127.0.0.1", timeout: 5 });
    await once(early, "timeout");
    for (const one of [socket, early]) one.destroy();
    return [events.includes("timeout"), socket.timeout, early.timeout];
  },
  async properties() {
    const socket = connect(port, "127.0.0.1");
    const state = () => [socket.readyState, socket.pending, socket.connecting, socket.bytesWritten];
    socket.write("PING\r\n");
    const before = state();
    await once(socket, "data");
    const addresses = [socket.remoteAddress, socket.remotePort === port, socket.remoteFamily, socket.localAddress];
    const open = [state(), addresses, socket.localPort > 0, socket.address().family, socket.bytesRead > 0];
    await closed(socket.destroy());
    return [before, open, state()];
  },
  async measure() {
    const [mark, event] = [performance.mark("start"), new Event("start")];
    const start = performance.now();
    await sleep(50);
    const waited = performance.now() - start;
    performance.mark("end");
    const measures = [["start"], ["start", "end"], [{ start: "start" }], []];
    const durations = measures.map((parts) => performance.measure("wait", ...parts).duration);
    durations.push(new Event("end").timeStamp - event.timeStamp);
    return [mark.startTime <= start, durations.map((duration) => duration >= waited - 0.001)];
  },
  async onread() {
    let text = "";
    const callback = (length, buffer) => {
      text += buffer.toString("latin1", 0, length);
      if (text.endsWith("\n")) socket.end();
      setImmediate(() => socket.resume());
      return false;
    };
    const socket = connect({ port, host: "127.0.0.1", onread: { buffer: Buffer.alloc(16), callback } });
    await closed(socket);
    return [text.slice(0, 6), text.slice(-2)];
  },
  async halfClose() {
    const socket = await greeted();
    const events = record(socket);
    socket.write("PING\r\n");
    await once(socket, "data");
    socket.end();
    await closed(socket);
    return events;
  },
  async endBeforeConnect() {
    const socket = connect(port, "127.0.0.1");
    const events = record(socket);
    await closed(socket.end());
    return events.slice(0, 2);
  },
  async destroyBeforeConnect() {
    const socket = connect(port, "127.0.0.1");
    const events = record(socket);
    const written = new Promise((resolve) => socket.write("PING\r\n", resolve));
    await closed(socket.destroy());
    return [events, (await written)?.code];
  },
  async serverClose() {
    const socket = await greeted();
    const events = record(socket);
    // The server closes a connection that sends headers without having asked for them.
    socket.write("HPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n");
    await closed(socket);
    const error = await new Promise((resolve) => socket.write("PING\r\n", resolve));
    const first = [...events];
    await once(socket.connect(port, "127.0.0.1"), "data");
    const again = await new Promise((resolve) => socket.write("PING\r\n", resolve));
    socket.destroy();
    return [first, error.code, again ?? null];
  },
};

for (const [name, check] of Object.entries(checks)) seen(name, await check());

// Neither of these keeps the program running.
new Socket().unref().connect(port, "127.0.0.1").resume();
setInterval(() => {}, 1000).unref();
process.once("beforeExit", () => setTimeout(() => seen("end", true), 1));
