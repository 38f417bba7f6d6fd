// An atomic publisher on a bare socket, which reports the result of its commit. The argument selects a flaw.

import { connect } from "node:net";
import { createInterface } from "node:readline";

const { env } = process;
const flaw = process.argv[2];
const messages = Number(env.TIDEGATE_MESSAGES);
const { hostname, port } = new URL(env.NATS_URL);
const socket = connect(Number(port), hostname);
socket.write('CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\nSUB inbox 1\r\n');

let settle = () => {};
createInterface({ input: socket }).on("line", (line) => {
  if (line === "PING") socket.write("PONG\r\n");
  else if (line.startsWith("NATS/1.0 503")) settle({ kind: flaw === "cancel" ? "timeout" : "no-responders" });
  else if (line.startsWith('{"error"')) settle(flaw === "succeed" ? { count: messages } : { kind: "rejected" });
  else if (line.startsWith("{")) settle({ count: JSON.parse(line).count });
});

async function publish(batch) {
  for (let sequence = 1; sequence <= messages; sequence++) {
    const [reply, commit] = sequence === messages ? ["inbox ", "Nats-Batch-Commit: 1\r\n"] : ["", ""];
    const header = `NATS/1.0\r\nNats-Batch-Id: ${batch}\r\nNats-Batch-Sequence: ${sequence}\r\n${commit}\r\n`;
    const body = `${header}${sequence}`;
    socket.write(`HPUB ${env.TIDEGATE_SUBJECT} ${reply}${header.length} ${body.length}\r\n${body}\r\n`);
  }
  const timeout = { kind: flaw === "reject" ? "rejected" : "timeout" };
  const timer = flaw === "wait" ? undefined : setTimeout(() => settle(timeout), Number(env.TIDEGATE_ACK_TIMEOUT_MS));
  const result = await new Promise((resolve) => {
    settle = resolve;
  });
  clearTimeout(timer);
  globalThis.tidegate?.report("commit", { batch, ...result });
}

await publish("first");
if (flaw === "repeat") await publish("second");
if (flaw === "crash") process.exitCode = 1;
socket.destroy();
