// A fast publisher without a client package, which tidegate can judge only by its traffic and its own reports.
//
// It sends 12 messages with a flow of 5 and one outstanding ack, and gives up after 700 ms. The argument selects a flaw.

import { connect } from "node:net";

const flaw = process.argv[2];
const inbox = `_INBOX.${crypto.randomUUID()}`;
const socket = connect(4222, "localhost");
let replies = "";
let wake = () => {};
socket.on("data", (data) => {
  replies += data;
  wake();
});

function send(sequence, operation) {
  socket.write(`PUB ${process.env.TIDEGATE_SUBJECT} ${inbox}.5.fail.${sequence}.${operation}.$FI 0\r\n\r\n`);
}

function reply(pattern, timeout = 700) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(reject, timeout, new Error("timed out"));
    wake = () => {
      const match = pattern.exec(replies);
      if (match) clearTimeout(timer);
      if (match) resolve(match);
    };
  });
}

await reply(/^INFO/, 60_000);
socket.write(`CONNECT {"verbose":false,"headers":true}\r\nSUB ${inbox}.> 1\r\n`);
for (let sequence = 1; sequence < 12; sequence++) {
  send(sequence, sequence === 1 ? 0 : 1);
  if (flaw === "crash" && sequence === 10) setTimeout(() => null.field, 300);
  if (flaw === "signal" && sequence === 10) process.kill(process.pid, "SIGKILL");
  if (sequence === 1) await reply(/"type":"ack"/, flaw === "quit" ? 60_000 : 700);
  if (flaw === "quit") {
    globalThis.tidegate?.report("add", { error: new Error("no reason") });
    process.exit(0);
  }
  if (sequence % 5 === 0) await reply(new RegExp(`"seq":${sequence},"msgs"`));
}
send(12, 2);
const count = Number((await reply(/"count":(\d+)/))[1]);
if (flaw === "report") globalThis.tidegate?.report("commit", { count });
else if (count < 12) process.exitCode = 1;
console.log(inbox, Math.random(), new Date().toISOString(), performance.now());
socket.destroy();
