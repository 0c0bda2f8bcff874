// The rules that each library copies, against the vectors that all of them share.
import assert from 'node:assert/strict';
import crypto from 'node:crypto';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import {
  factsOfOneTimeSecret,
  headersToSeal,
  standInForLocation,
  standInForType,
} from './node_modules/pg-idempotency/src/exchange/facts.js';
import { problem } from './node_modules/pg-idempotency/src/exchange/responses.js';
import { formPages } from './node_modules/pg-idempotency/src/http/form.js';
import {
  derivedKey,
  guestOf,
  passable,
  principalOf,
  textOfId,
} from './node_modules/pg-idempotency/src/base/key.js';
import { Secret, secretsIn } from './node_modules/pg-idempotency/src/base/sealing_format.js';
import { printable } from './node_modules/pg-idempotency/src/base/log.js';
import {
  changesIn,
  onlySets,
  releasesLock,
  takesLock,
} from './node_modules/pg-idempotency/src/postgres/sql_text.js';

const nameOf = (vector) => vector.name ?? vector.code ?? JSON.stringify(vector);

/** Makes a test for each vector of a list in tests/vectors. */
function testEach(file, list, check, applies = () => true) {
  const vectors = JSON.parse(readFileSync(`tests/vectors/${file}`, 'utf8'))[list].filter(applies);
  assert.notEqual(vectors.length, 0);
  for (const vector of vectors)
    test(`${file}, ${list}: ${nameOf(vector)}`, (t) => check(vector, t));
}

const localNamesIn = (sql, values = []) =>
  changesIn(sql, values)
    .filter(({ isLocal }) => isLocal)
    .map(({ name }) => name);

testEach('keys.json', 'derived', ({ parts, key }) => assert.equal(derivedKey(...parts), key));

testEach('keys.json', 'users', ({ id, tenant, user, principal }) => {
  if (id === '') {
    assert.equal(textOfId(id, 'principal'), undefined);
    return;
  }
  assert.equal(textOfId(id, 'principal'), user);
  assert.equal(principalOf(user, tenant ?? undefined), principal);
});

testEach('keys.json', 'guests', ({ id, user }) => assert.equal(guestOf(id) ?? null, user));

testEach('keys.json', 'headers', ({ header, key }) => assert.equal(passable(header), key));

testEach('local_state.json', 'settings', ({ sql, local, only_sets: expected }) => {
  assert.deepEqual([localNamesIn(sql), onlySets(sql)], [local, expected]);
});

test('a setting is found in a string that the server may run', () => {
  const texts = [
    "DO $$ BEGIN PERFORM set_config('app.a', lower('A'), true); END $$",
    "DO $$ BEGIN EXECUTE 'SET LOCAL app.a = 1'; END $$",
    "SELECT 1; DO LANGUAGE plpgsql 'BEGIN SET LOCAL app.a = 1; END'",
    "SELECT run('SET LOCAL app.a = 1')",
  ];
  for (const sql of texts) assert.deepEqual(localNamesIn(sql), ['app.a'], sql);
});

test('the value of set_config can have any form', () => {
  for (const value of ['$2::text', "'a;b'", "'a, false)'", "ARRAY['a', 'b']::text"]) {
    const sql = `SELECT set_config($1::text, ${value}, $3)`;
    assert.deepEqual(localNamesIn(sql, ['app.a', '1', true]), ['app.a'], sql);
  }
});

testEach('local_state.json', 'locks', ({ sql, takes, releases }) => {
  assert.deepEqual([takesLock(sql), releasesLock(sql)], [takes, releases]);
});

function checkProblem({ code, status, title, retry_after: retryAfter }) {
  const response = problem({ report() {} }, code);
  const document = JSON.parse(response.body);
  assert.deepEqual(
    [response.status, document.status, document.title, response.headers['Retry-After'] ?? null],
    [status, status, title, retryAfter],
  );
}
// Only a library that opens a transaction without a key makes outcome_unknown itself.
testEach('responses.json', 'problems', checkProblem, ({ code }) => code !== 'outcome_unknown');

testEach('responses.json', 'pages', ({ code, heading }) => {
  assert.equal(formPages[code]?.match(/<h1>(.*)<\/h1>/)[1] ?? null, heading);
});

testEach('responses.json', 'secrets', ({ headers, body, ...expected }) => {
  const facts = factsOfOneTimeSecret({ status: 201, headers, body }, {});
  assert.deepEqual(
    [facts.response.headers, facts.response.resource_id ?? null, facts.body],
    [expected.passed_headers, expected.resource_id, undefined],
  );
});

testEach('sealing.json', 'rows', (vector, t) => {
  const { owner, fingerprint, status, step } = vector;
  const row = { owner, fingerprint, status, step };
  const content = { headers: vector.headers, body: Buffer.from(vector.body) };
  const secret = new Secret(vector.secret);
  assert.equal(secret.fingerprint(owner, vector.hash), vector.keyed);
  assert.deepEqual(secret.unseal(row, Buffer.from(vector.sealed, 'hex')), content);
  assert.deepEqual(secret.unseal(row, secret.seal(row, content)), content);
  if (vector.only_open) return;
  t.mock.method(crypto, 'randomBytes', () => Buffer.from(vector.nonce, 'hex'));
  assert.equal(secret.seal(row, content).toString('hex'), vector.sealed);
});

testEach('sealing.json', 'rows', ({ secret: text, sealed: hex, ...row }) => {
  const [secret, sealed] = [new Secret(text), Buffer.from(hex, 'hex')];
  for (let length = 0; length < sealed.length; length++)
    assert.equal(secret.unseal(row, sealed.subarray(0, length)), undefined);
  for (const other of [{ owner: 'other' }, { fingerprint: '00' }, { status: 202 }, { step: 'b' }])
    assert.equal(secret.unseal({ ...row, ...other }, sealed), undefined);
});

testEach('sealing.json', 'secrets', ({ text, secrets }) => {
  assert.deepEqual(secretsIn(text) ?? null, secrets);
});

testEach('sealing.json', 'content_types', ({ value, stand_in: expected }) => {
  assert.equal(standInForType(value), expected);
});

testEach('sealing.json', 'locations', ({ value, action, stand_in: expected }) => {
  assert.equal(standInForLocation(value, action), expected);
});

testEach('sealing.json', 'omitted_headers', (name) => {
  assert.deepEqual(headersToSeal({ [name]: 'a' }), []);
});

testEach('sealing.json', 'kept_headers', (name) => {
  assert.deepEqual(headersToSeal({ [name]: ['a', 'b'] }), [[name, 'a, b']]);
});

testEach('log_text.json', 'texts', ({ text, kept, escaped }) => {
  const shown = [...kept, ...escaped].filter((part) => printable(text).includes(part));
  assert.deepEqual(shown, kept);
});

// The module does not export its pattern.
testEach('temporary_errors.json', 'errors', ({ sqlstate, temporary }) => {
  const source = readFileSync('client/node/src/exchange/own_commits.js', 'utf8');
  const [, pattern] = /^const TEMPORARY = \/(.*)\/;$/m.exec(source);
  assert.equal(new RegExp(pattern).test(sqlstate), temporary);
});
