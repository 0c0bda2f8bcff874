// Sends the writes of a page in their order, if need be days later.
// The page gets an event "response" for each, and can be reloaded in between.
//
// Each write is saved in the browser with its key, and is retried until it gets a final response.
// So the server has to keep keys for longer than a device can be offline:
//
//     SELECT idempotency_configure('key_ttl', '30 days');
//
// After 29 days we give up on a write, because its key expires soon and a retry would run again.
// The event then has the status null, so ask the user to check whether the write took effect.
//
// Each user of a device has a separate queue, because a write goes out with the cookies of whoever
// is signed in. For the same reason, load the page anew when the user changes, also in other tabs.
const patience = 29 * 86_400_000; // a day less than the server keeps a key
const timeOf = (key) => parseInt(key.replace('-', '').slice(0, 12), 16);
const waiting = (prefix) =>
  Object.keys(localStorage)
    .filter((name) => name.startsWith(prefix))
    .sort();

/** @type {(user: string | number) => string} */
function prefixOf(user) {
  if (!['string', 'number'].includes(typeof user) || user === '') {
    throw new TypeError('Pass the id of the user who is signed in, as a string or a number.');
  }
  return `write ${encodeURIComponent(user)} `;
}

/**
 * Call this once, when the user acts. The key begins with the time, so the writes stay in order.
 * @type {(user: string | number, path: string, body: unknown) => void}
 */
export function write(user, path, body) {
  const prefix = prefixOf(user);
  const last = waiting(prefix).pop()?.slice(prefix.length) ?? '0';
  const time = Math.max(Date.now(), timeOf(last) + 1)
    .toString(16)
    .padStart(12, '0');
  const key = `${time.slice(0, 8)}-${time.slice(8)}-7${crypto.randomUUID().slice(15)}`;
  localStorage.setItem(prefix + key, JSON.stringify({ path, body }));
  send(user);
}

async function attempt(key, { path, body }) {
  if (Date.now() - timeOf(key) > patience) return { status: null };
  try {
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key };
    // A redirect to a page for the login is not a response to the write.
    const response = await fetch(path, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
      redirect: 'error',
      signal: AbortSignal.timeout(30_000),
    });
    const { status } = response;
    const text = await response.text();
    const isTemporary =
      [401, 408, 429].includes(status) ||
      status >= 500 ||
      (status === 409 && text.includes('"request_in_progress"'));
    return isTemporary ? null : { status, text };
  } catch {
    return null; // there was no response
  }
}

let isSending = false;

/**
 * Call this when the page is loaded.
 * @type {(user: string | number) => Promise<void>}
 */
export async function send(user) {
  const prefix = prefixOf(user);
  if (isSending) return;
  isSending = true;
  for (let name, pause = 1000; (name = waiting(prefix)[0]);) {
    const request = JSON.parse(localStorage.getItem(name));
    const response = await attempt(name.slice(prefix.length), request);
    if (response) {
      dispatchEvent(new CustomEvent('response', { detail: { ...request, ...response } }));
      localStorage.removeItem(name);
      pause = 1000;
    } else {
      await new Promise((resolve) => setTimeout(resolve, pause));
      pause = Math.min(2 * pause, 60_000);
    }
  }
  isSending = false;
}
