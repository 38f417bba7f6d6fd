// Publishes one fast batch, as the environment describes it, and prints how it ended as one line of JSON.
//
// The client is nats.js as it is published. Its fast ingest is reached through the entry point
// `@nats-io/jetstream/internal`, which is where version 3.4.0 exports it.

import { startFastIngest } from "@nats-io/jetstream/internal";
import { connect } from "@nats-io/transport-node";

const { env } = process;
const subject = env.TIDEGATE_SUBJECT ?? "t.a";
const messages = Number(env.TIDEGATE_MESSAGES ?? 25);
const timeout = Number(env.TIDEGATE_ACK_TIMEOUT_MS ?? 3000);
const options = {
  ackInterval: Number(env.TIDEGATE_FLOW ?? 5),
  maxOutstandingAcks: Number(env.TIDEGATE_OUTSTANDING_ACKS ?? 1),
  allowGaps: env.TIDEGATE_GAP === "ok",
};

const connection = await connect({ servers: process.argv[2] ?? env.NATS_URL });
let sent = 1;
let acked = 0;

async function publish() {
  const batch = await startFastIngest(connection, subject, "1", options, timeout);
  while (sent < messages) {
    sent += 1;
    if (sent === messages && env.TIDEGATE_COMMIT !== "eob") return batch.last(subject, String(sent));
    acked = (await batch.add(subject, String(sent))).ackSeq;
  }
  return batch.end();
}

try {
  console.log(JSON.stringify({ outcome: "committed", count: (await publish()).count }));
} catch (error) {
  const outcome = error.name === "TimeoutError" ? "timed out" : String(error.message);
  console.log(JSON.stringify({ outcome, sent, acked }));
  process.exitCode = 1;
}
await connection.close();
