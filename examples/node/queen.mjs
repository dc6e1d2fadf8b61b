// A minimal Queen client on `fetch`, shared by the examples.

const url = process.env.QUEEN_URL ?? "http://localhost:6632";
const token = process.env.QUEEN_TOKEN;

/**
 * @typedef {object} Message
 * @property {string} transactionId
 * @property {string} partition
 * @property {string} partitionId
 * @property {string} leaseId
 * @property {string} consumerGroup
 * @property {number} deliveryAttempt
 * @property {any} data
 * @property {Record<string, string>} [headers]
 */

/**
 * Sends a request and returns its JSON response, or `null` for 204.
 * @param {string} method
 * @param {string} path The part after `/api/v1/`.
 * @param {unknown} [body]
 * @returns {Promise<any>}
 */
export async function request(method, path, body) {
  const response = await fetch(`${url}/api/v1/${path}`, {
    method,
    headers: { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) },
    body: JSON.stringify(body),
  });
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
  return response.status === 204 ? null : response.json();
}

/**
 * Pushes messages. Each item succeeds or fails on its own.
 * @param {{queue: string, partition?: string, transactionId: string, payload: unknown, headers?: Record<string, string | undefined>}[]} items
 */
export async function push(items) {
  for (const result of await request("POST", "push", { items })) {
    if (result.status === "error") throw new Error(`push ${result.transaction_id}: ${result.error}`);
  }
}

/**
 * Leases up to `batch` messages of one partition, waiting up to 30 seconds for the first.
 * @param {string} queue
 * @param {string} consumerGroup
 * @param {number} [batch]
 * @returns {Promise<Message[]>}
 */
export async function pop(queue, consumerGroup, batch = 10) {
  const query = new URLSearchParams({ consumerGroup, batch: String(batch), wait: "true" });
  const response = await request("GET", `pop/queue/${encodeURIComponent(queue)}?${query}`);
  return response?.messages ?? [];
}

/**
 * The fields that identify a delivery in an ack.
 * @param {Message} message
 */
export function delivery({ transactionId, partitionId, leaseId, consumerGroup }) {
  return { transactionId, partitionId, leaseId, consumerGroup };
}

/**
 * Waits for a batch, then runs the handler on each message until none is available. Returns how many it ran on.
 * The last ack of each batch also pops the next one.
 * @param {string} queue
 * @param {string} group
 * @param {(message: Message) => Promise<void>} handle
 * @param {number} [batchSize]
 */
export async function consume(queue, group, handle, batchSize = 10) {
  let count = 0;
  let batch = await pop(queue, group, batchSize);
  while (batch.length > 0) {
    const [message, ...rest] = batch;
    const outcome = await handle(message).then(
      () => ({ status: "completed" }),
      (error) => ({ status: "failed", error: String(error?.message ?? error) }),
    );
    const body = { ...delivery(message), ...outcome };
    let ack;
    // After a failure or a rejected ack, the lease has ended and the rest of the batch is redelivered.
    if (rest.length > 0 && outcome.status === "completed") {
      [ack] = await request("POST", "ack", body);
      batch = ack.success ? rest : [];
    } else {
      const query = new URLSearchParams({ consumerGroup: group, batch: String(batchSize) });
      const { result, next } = await request("POST", `ack/pop/${encodeURIComponent(queue)}?${query}`, body);
      [ack] = result;
      batch = next?.messages ?? [];
    }
    count += 1;
    if (!ack.success) console.error(`ack of ${message.transactionId} rejected: ${ack.error}`);
  }
  return count;
}
