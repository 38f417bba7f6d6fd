// Publishes atomic batches with nats.js, as the environment describes them. Exits with 0 only if all are stored.

import { jetstream } from "@nats-io/jetstream";
import { connect, headers } from "@nats-io/transport-node";

const { env } = process;
const subject = env.TIDEGATE_SUBJECT ?? "t.a";
// The first message cannot commit a batch of this client.
const messages = Math.max(2, Number(env.TIDEGATE_MESSAGES ?? 5));
const batches = Number(env.TIDEGATE_BATCHES ?? 1);
const timeout = Number(env.TIDEGATE_ACK_TIMEOUT_MS ?? 3000);
const ATTEMPTS = 3;

const connection = await connect({ servers: env.NATS_URL });
const js = jetstream(connection);

// The IDs make the server refuse the retry of a batch that is already stored.
function message(batch, sequence) {
  const id = `${subject}-${batch}-${sequence}`;
  const header = headers();
  header.set("Nats-Msg-Id", id);
  return [subject, id, { headers: header, timeout }];
}

async function publish(number) {
  const batch = await js.startBatch(...message(number, 1));
  for (let sequence = 2; sequence < messages; sequence++) batch.add(...message(number, sequence));
  await batch.commit(...message(number, messages));
}

// Version 3.4.0 hides the code of a commit's error, so a duplicate (10201) looks like any other failure.
async function store(number) {
  for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
    try {
      await publish(number);
      return true;
    } catch (error) {
      console.error(`batch ${number}, attempt ${attempt}: ${error.message}`);
      await new Promise((resolve) => setTimeout(resolve, 250));
    }
  }
  return false;
}

for (let number = 1; number <= batches; number++) {
  if (await store(number)) console.log(`batch ${number} is stored`);
  else process.exitCode = 1;
}
await connection.close();
