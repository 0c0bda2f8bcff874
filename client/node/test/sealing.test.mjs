// Where the secret comes from, and what happens without one. The conformance rules test the rest.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { inspect } from 'node:util';
import pg from 'pg';
import { protect } from 'pg-idempotency';
import { entries, serveIn } from './entries.mjs';
import { newKey, principal } from './support.mjs';

const newSecret = () => randomBytes(32).toString('hex');

/** Sets IDEMPOTENCY_SECRET until the test ends. */
function setVariable(t, value) {
  const before = process.env.IDEMPOTENCY_SECRET;
  t.after(() => (process.env.IDEMPOTENCY_SECRET = before));
  if (value === undefined) delete process.env.IDEMPOTENCY_SECRET;
  else process.env.IDEMPOTENCY_SECRET = value;
}

function collectErrors(t) {
  const lines = [];
  t.mock.method(console, 'error', (...parts) => lines.push(parts.join(' ')));
  return lines;
}

/** Returns a service whose handler counts its runs. */
async function serveWith(options, entry = 'Express') {
  const service = { runs: 0 };
  const headers = { 'Content-Type': 'text/plain' }; // a page without a write would not be stored
  const handler = async () => ({ headers, body: `run ${++service.runs}` });
  return Object.assign(service, await serveIn(entry, handler, options));
}

const outcomeOf = ({ status, headers }) =>
  `${status}${headers.has('idempotent-replay') ? ' replay' : ''}`;

for (const entry of entries) {
  for (const atomic of [true, false]) {
    test(`${entry}, atomic: ${atomic}: only a request with a key needs a secret`, async (t) => {
      setVariable(t, undefined);
      const errors = collectErrors(t);
      const service = await serveWith({ atomic }, entry);
      assert.equal(errors.length, 1);
      assert.deepEqual([(await service.send(newKey())).status, service.runs], [500, 0]);
      assert.deepEqual(errors.slice(0, 2), [errors[0], errors[0]]);
      assert.deepEqual(service.errors, [errors[0]]);
      assert.deepEqual([(await service.send()).status, service.runs], [201, 1]);
    });
  }
}

test('without a secret, the log says what to set and how to make a value', async (t) => {
  setVariable(t, undefined);
  const errors = collectErrors(t);
  await serveWith({});
  assert.match(errors[0], /IDEMPOTENCY_SECRET or the option secret.*same value.*rand -hex 32$/);
});

test('without a secret, a missing key that is required gets its 400', async (t) => {
  setVariable(t, undefined);
  collectErrors(t);
  const { send } = await serveWith({ keyRequired: true });
  assert.equal((await send()).status, 400);
});

for (const [place, secret] of [
  ['alone', 'hush-hush'],
  ['behind a good one', `${newSecret()},hush-hush`],
]) {
  test(`a short secret ${place} counts as none, and is not logged`, async (t) => {
    const errors = collectErrors(t);
    const service = await serveWith({ secret }); // the variable does not take its place
    assert.deepEqual([(await service.send(newKey())).status, service.runs], [500, 0]);
    assert.match(errors[0], /shorter than 32 bytes/);
    assert.doesNotMatch(errors.join(), /hush/);
  });
}

test('the option wins over the variable, unless it has no entry', async (t) => {
  collectErrors(t);
  const [variable, key] = [newSecret(), newKey()];
  setVariable(t, variable);
  const outcomes = [];
  for (const secret of [undefined, null, '', ' , ', variable, newSecret()])
    outcomes.push(outcomeOf(await (await serveWith({ secret })).send(key)));
  assert.deepEqual(outcomes, ['201', ...Array(4).fill('201 replay'), '409']);
});

test('the first secret of the option seals new keys, and the others continue theirs', async (t) => {
  const errors = collectErrors(t);
  const [old, next, oldKey, nextKey] = [newSecret(), newSecret(), newKey(), newKey()];
  const before = await serveWith({ secret: old });
  const after = await serveWith({ secret: `${next}, ${old}` });
  await before.send(oldKey);
  await after.send(nextKey);
  assert.equal(outcomeOf(await after.send(oldKey)), '201 replay');
  const refusals = [await before.send(nextKey), await before.send(nextKey)];
  assert.deepEqual(refusals.map(outcomeOf), ['409', '409']);
  assert.deepEqual([before.runs, after.runs, errors.length], [1, 1, 1]);
  assert.match(errors[0], /label ff494b53[0-9a-f]{8},.*IDEMPOTENCY_SECRET/);
});

test('an option that is not a string throws at once, without its value', () => {
  const secret = newSecret();
  assert.throws(
    () => protect(new pg.Pool(), { principal: () => principal, secret: [secret] }),
    ({ message }) => message.includes('has to be a string') && !message.includes(secret),
  );
});

test('the options that a function gets as "this" do not show the secret', async () => {
  const secret = newSecret();
  let shown;
  function action() {
    shown = inspect(this, { depth: null, showHidden: true });
    return 'order';
  }
  await (await serveWith({ secret, action })).send(newKey());
  assert.ok(shown && !shown.includes(secret));
});
