// Imports a file of orders, one per line, and resumes after an error.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type FastIngest, startFastIngest } from "@nats-io/jetstream/internal";
import { connect } from "@nats-io/transport-node";
import { pino } from "pino";

const MAX_FAILURES = 5;
const ACK_TIMEOUT_MS = 3000;

const log = pino({ transport: { target: "pino/file", options: { destination: 2 } } });
const subject = process.env.TIDEGATE_SUBJECT ?? "orders.imported";
const orders = readFileSync(process.argv[2] ?? "orders.ndjson", "utf8")
  .trim()
  .split("\n");
const connection = await connect({ servers: process.env.NATS_URL, maxReconnectAttempts: -1 });

/** Publishes the orders from `start` on as one batch, and returns how many of them are known to be stored. */
async function publish(start: number): Promise<number> {
  // The server drops an order that was stored although its ack did not arrive.
  const id = (index: number) => ({ msgID: `order-${index}` });
  const options = { ackInterval: 5, allowGaps: false, ...id(start) };
  let stored = 0;
  try {
    const batch: FastIngest = await startFastIngest(connection, subject, orders[start], options, ACK_TIMEOUT_MS);
    batch.done().then(
      (ack) => {
        stored = ack.count;
      },
      () => {},
    );
    for (let index = start + 1; index < orders.length; index++) {
      const { ackSeq } = await batch.add(subject, orders[index], id(index));
      stored = Math.max(stored, ackSeq);
    }
    return (await batch.end()).count;
  } catch (error) {
    log.warn({ err: error, stored }, "the batch failed");
    return stored;
  }
}

let next = 0;
let failures = 0;
while (next < orders.length && failures < MAX_FAILURES) {
  await sleep(1000 * failures);
  const stored = await publish(next);
  failures = stored > 0 ? 0 : failures + 1;
  next += stored;
}
log.info(`imported ${next} of ${orders.length} orders`);
await connection.close();
process.exitCode = next < orders.length ? 1 : 0;
