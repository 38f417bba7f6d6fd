// Uploads an object with the fast-ingest option of the object store, and prints how it ended.

import { Objm } from "@nats-io/obj";
import { connect } from "@nats-io/transport-node";

const CHUNK_BYTES = 1024;
const chunks = Number(process.env.TIDEGATE_MESSAGES ?? 25);

const connection = await connect({ servers: process.env.NATS_URL });
try {
  const store = await new Objm(connection).create("files", { allowBatched: true });
  const meta = { name: "file", options: { max_chunk_size: CHUNK_BYTES } };
  const info = await store.putBlob(meta, new Uint8Array(chunks * CHUNK_BYTES));
  console.log(JSON.stringify({ outcome: "stored", chunks: info.chunks }));
} catch (error) {
  console.log(JSON.stringify({ outcome: String(error) }));
  process.exitCode = 1;
}
await connection.close();
