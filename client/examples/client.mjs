// Sends a write until there is a final response. Each retry has the same key.
export async function write(url, body, key = newKey()) {
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key };
  const end = Date.now() + 23 * 60 * 60 * 1000; // the server forgets a key after a day
  for (let pause = 500; Date.now() < end; pause = Math.min(2 * pause, 30_000)) {
    const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) }).catch(() => undefined);
    if (response?.headers.has('Idempotent-Replay')) return response; // every retry would get the same
    // A 409 with Retry-After says that the first request is still running.
    const isFinal = response?.status < 500 && ![408, 429].includes(response.status) && !response.headers.has('Retry-After');
    if (isFinal) return response;
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
  throw new Error('Nobody knows whether this write took effect. Look before you send it again.');
}

// A UUID of version 7.
function newKey() {
  const time = Date.now().toString(16).padStart(12, '0');
  return `${time.slice(0, 8)}-${time.slice(8)}-7${crypto.randomUUID().slice(15)}`;
}
