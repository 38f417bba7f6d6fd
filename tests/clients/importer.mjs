// A fast publisher without a client package that pings, retries and reconnects. It runs in simulated and in real time.
//
// The arguments are its steps, in order:
//
//   batch             publish a batch, and report its result
//   silent            the same without a report
//   pair              two concurrent batches
//   plain             publish one message outside a batch
//   reconnect         replace the connection, which discards the next message
//   send SUBJECT BODY send a request, and wait for a round trip
//   subscribe SUBJECT subscribe, and wait for a round trip
//   frame REPLY       send one frame with these tokens in its reply subject, and ignore the answer
//   sleep MS          wait
//   crash             start a batch, and throw
//   exit STATUS       exit
//   verify            exit with 1 if a batch failed
//
// FLAW plants a bug. KIND and TEXT are what it reports for a failed call.

import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const { env } = process;
const [flow, messages] = [Number(env.TIDEGATE_FLOW), Number(env.TIDEGATE_MESSAGES)];
const timeout = Number(env.TIDEGATE_ACK_TIMEOUT_MS);
const listeners = new Map();
let socket;
let discards = 0;
let batches = 0;
let hasLostData = false;

function roundTrip() {
  socket.write("PING\r\n");
  return once(socket, "pong");
}

async function dial() {
  socket = connect(new URL(env.NATS_URL).port, "127.0.0.1").setNoDelay();
  let [unread, listener] = ["", undefined];
  socket.on("data", (data) => {
    const lines = (unread + data).split("\r\n");
    unread = lines.pop();
    for (const line of lines) {
      if (line === "PONG") socket.emit("pong");
      else if (/^H?MSG /.test(line)) listener = listeners.get(line.split(".")[1]);
      else if (line.startsWith("NATS/1.0 503")) listener?.({ error: "no responders" });
      else if (line.startsWith("{")) listener?.(JSON.parse(line));
    }
  });
  socket.write('CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\nSUB _INBOX.> 1\r\n');
  await roundTrip();
}

function publish(subject, reply, body = "") {
  if (discards > 0) discards--;
  else socket.write(`PUB ${subject} ${reply} ${body.length}\r\n${body}\r\n`);
}

async function batch(reports) {
  const id = `B${++batches}`;
  const start = Date.now();
  let [sent, acked, granted, end, wake] = [0, 0, 0, undefined, () => {}];
  const send = (sequence, operation) =>
    publish(env.TIDEGATE_SUBJECT, `_INBOX.${id}.${flow}.fail.${sequence}.${operation}.$FI`);
  listeners.set(id, (reply) => {
    if (reply.type === "ack") [acked, granted] = [reply.seq, env.FLAW === "ignore-flow" ? flow : reply.msgs];
    else if (!reply.type) end ??= reply;
    wake();
  });
  async function until(isReady) {
    const deadline = (env.FLAW === "batch-deadline" ? start : Date.now()) + timeout;
    const pings = setInterval(() => env.FLAW !== "no-ping" && send(sent, 4), timeout * 0.4);
    const timer = setTimeout(() => listeners.get(id)({ error: "timeout" }), Math.max(1, deadline - Date.now()));
    while (!end && !isReady()) {
      await new Promise((resolve) => {
        wake = resolve;
      });
    }
    clearInterval(pings);
    clearTimeout(timer);
  }
  while (!end && sent < messages) {
    send(++sent, sent === 1 ? 0 : 1);
    await until(() => sent - acked < 2 * granted);
  }
  if (!end) send(sent + 1, 3);
  await until(() => false);
  const failure = end.count === messages ? {} : { error: new Error(env.TEXT ?? "failed"), kind: env.KIND };
  hasLostData ||= end.count !== messages;
  if (reports) globalThis.tidegate?.report("commit", { batch: id, count: end.count, ...failure });
  // Replies to the rest of a failed batch arrive before the next step.
  await roundTrip();
}

const words = process.argv.slice(2);
const steps = {
  batch: () => batch(true),
  silent: () => batch(false),
  pair: () => Promise.all([batch(true), batch(true)]),
  plain() {
    publish(env.TIDEGATE_SUBJECT, "_INBOX.plain");
    return roundTrip();
  },
  async reconnect() {
    await once(socket.end(), "close");
    await dial();
    discards = 1;
  },
  send() {
    publish(words.shift(), "_INBOX.request", words.shift());
    return roundTrip();
  },
  subscribe() {
    socket.write(`SUB ${words.shift()} 2\r\n`);
    return roundTrip();
  },
  frame() {
    publish(env.TIDEGATE_SUBJECT, `_INBOX.${words.shift()}.$FI`);
    return roundTrip();
  },
  sleep: () => sleep(Number(words.shift())),
  crash() {
    batch(true);
    throw new TypeError("a bug");
  },
  verify() {
    process.exitCode = Number(hasLostData);
  },
  exit() {
    process.exitCode = Number(words.shift());
  },
};
await dial();
while (words.length > 0) await steps[words.shift()]();
socket.destroy();
