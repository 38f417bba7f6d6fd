// Publishes 60 messages with nats.js in batches of 30. It must be copied to a folder that has the packages.
//
// The arguments select what it does after a failed batch. Without one, it resumes correctly.
//
//   report    exit with 1
//   swallow   exit with 0
//   fallback  publish the rest without a batch
//   careless  ignore the errors of `fallback`
//   again     with `fallback`, resend the whole batch without IDs
//   later     send the rest of that batch after all others
//   skip      leave out one message; also with `fallback`
//   equal     the payloads recur, and have no IDs

import { setTimeout as sleep } from "node:timers/promises";
import { jetstream } from "@nats-io/jetstream";
import { startFastIngest } from "@nats-io/jetstream/internal";
import { connect } from "@nats-io/transport-node";

const has = (word) => process.argv.includes(word);
const subject = process.env.TIDEGATE_SUBJECT;
const payload = (index) => String(has("equal") ? index % 3 : index);
const id = (index) => (has("equal") || has("again") ? {} : { msgID: `message-${index}` });
const connection = await connect({ servers: process.env.NATS_URL, maxReconnectAttempts: -1 });

/** Returns how many of the messages are known to be stored. */
async function publish(from, to) {
  const options = { ackInterval: 4, allowGaps: false, ...id(from) };
  let stored = 0;
  try {
    const batch = await startFastIngest(connection, subject, payload(from), options, 3000);
    batch.done().then(
      (ack) => {
        stored = ack.count;
      },
      () => {},
    );
    for (let index = from + 1; index < to; index++) {
      const { ackSeq } = await batch.add(subject, payload(index), id(index));
      stored = Math.max(stored, ackSeq);
    }
    return (await batch.end()).count;
  } catch {
    return stored;
  }
}

const pending = [
  [0, 30],
  [30, 60],
];
for (let failures = 0; pending.length > 0; ) {
  const [from, to] = pending.shift();
  const next = from + (await publish(from, to));
  if (next === to) continue;
  await sleep(1000 * ++failures);
  if (has("report")) process.exitCode = 1;
  if (has("report") || has("swallow")) break;
  const start = has("skip") ? next + 1 : next;
  if (has("fallback")) {
    for (let index = has("again") ? from : start; index < to; index++) {
      const published = jetstream(connection).publish(subject, payload(index), id(index));
      await (has("careless") ? published.catch(() => {}) : published);
    }
  } else if (has("later")) pending.push([start, to]);
  else pending.unshift([start, to]);
}
await connection.close();
