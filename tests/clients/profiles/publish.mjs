// Publishes the batch that tests/cli/profiles.rs describes, and prints what the client returned.

import { setTimeout as sleep } from "node:timers/promises";
import { startFastIngest } from "@nats-io/jetstream/internal";
import { connect } from "@nats-io/transport-node";

const job = JSON.parse(process.argv[2]);
const connection = await connect({ servers: job.url });
let batch;
let acked = 0;

async function publish() {
  const flow = { ackInterval: job.flow, maxOutstandingAcks: job.outstanding, allowGaps: job.gap === "ok" };
  batch = await startFastIngest(connection, job.subject, "", flow, job.timeout * 1000);
  for (let sequence = 2; ; sequence++) {
    await sleep(job.pause * 1000);
    const options = job.rejected.includes(sequence) ? { expect: { lastSequence: 999999 } } : {};
    if (sequence > job.messages) return batch.end();
    if (sequence === job.messages && job.commit === "message") return batch.last(job.subject, "", options);
    acked = (await batch.add(job.subject, "", options)).ackSeq;
  }
}

try {
  console.log(`success ${(await publish()).count}`);
} catch (error) {
  const ack = await batch?.done().catch(() => undefined);
  console.log(`${error.name === "TimeoutError" ? "timeout" : "error"} ${ack?.count ?? acked}`);
}
await connection.close();
