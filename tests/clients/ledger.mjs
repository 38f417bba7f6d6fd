// Stores three atomic batches of three messages. It must be copied to a folder that has the packages.
//
// Without an argument, it retries a failed batch correctly.
//
//   concurrent  run the batches at the same time
//   grow        add a message to a retry
//   reuse       give every batch the same IDs
//   singly      retry without IDs, and without a batch
//   split       retry without IDs, in two batches
//
// A second argument makes messages equal.
//
//   marker      start every batch with the same message
//   constant    give all messages the same payload

import { connect, headers, nuid } from "@nats-io/transport-node";

const [variant, data] = process.argv.slice(2);
const subject = process.env.TIDEGATE_SUBJECT;
const ATTEMPTS = 4;
const DUPLICATE_ID = 10201;
const connection = await connect({ servers: process.env.NATS_URL });

function entry(batch, index) {
  const isEqual = data === "constant" || (data === "marker" && index === 1);
  const payload = isEqual ? "same" : `${batch}-${index}`;
  const ids = { reuse: String(index), singly: undefined, split: undefined };
  return { payload, id: variant in ids ? ids[variant] : payload };
}

async function request(payload, header) {
  const reply = await connection.request(subject, payload, { headers: header, timeout: 2000 });
  const error = reply.data.length > 0 && reply.json().error;
  if (error) throw Object.assign(new Error(error.description), { code: error.err_code });
}

async function publish(entries) {
  const batch = nuid.next();
  for (const [index, { payload, id }] of entries.entries()) {
    const header = headers();
    header.set("Nats-Batch-Id", batch);
    header.set("Nats-Batch-Sequence", String(index + 1));
    if (id) header.set("Nats-Msg-Id", id);
    if (index === entries.length - 1) header.set("Nats-Batch-Commit", "1");
    await request(payload, header);
  }
}

async function retry(number, entries) {
  if (variant === "singly") {
    for (const { payload } of entries) await request(payload);
  } else if (variant === "split") {
    await publish(entries.slice(0, 1));
    await publish(entries.slice(1));
  } else await publish(variant === "grow" ? [...entries, entry(number, 4)] : entries);
}

async function store(number) {
  const entries = [1, 2, 3].map((index) => entry(number, index));
  for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
    try {
      return await (attempt === 1 ? publish(entries) : retry(number, entries));
    } catch (error) {
      if (error.code === DUPLICATE_ID) return;
    }
  }
  process.exitCode = 1;
}

if (variant === "concurrent") await Promise.all([1, 2, 3].map(store));
else for (const number of [1, 2, 3]) await store(number);
await connection.close();
