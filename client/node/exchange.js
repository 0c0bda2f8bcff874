'use strict';
// Runs a request until it has its one response. The HTTP rules are in the SQL functions that it calls.
const { isUtf8 } = require('node:buffer');
const { STATUS_CODES } = require('node:http');
const { setTimeout: pause } = require('node:timers/promises');
const { bodiesOf, pathOf } = require('./body.js');
const { keyInForm, readable } = require('./form.js');
const { Idempotency, isUuid, principalOf } = require('./key.js');
const { within } = require('./promises.js');
const { Transaction } = require('./transaction.js');

// A function in FROM would first fill a table with its row. Policies of row-level security can use the setting.
const begin = (fingerprint) => `SELECT (r).status, (r).headers, (r).body, pg_backend_pid(), idempotency_key_of_header($2)
  FROM (SELECT set_config('app.principal', $1, true), idempotency_begin_request($1::uuid, $2, $3, ${fingerprint}, $7, $8) AS r OFFSET 0) AS begun`;
const FINGERPRINT = 'idempotency_fingerprint($4, $5, $6::bytea)';
const BEGIN = begin(FINGERPRINT);
const BEGIN_WITH_QUERY = begin(`sha256(${FINGERPRINT} || $9::bytea)`);
const SAVEPOINT = ['SAVEPOINT operation', [], 'idempotency_savepoint'];
const END = `SELECT (r).stored, (r).headers, (r).body
  FROM (SELECT idempotency_end_with_headers($1, $2, $3, $4, $5, $6, $7, $8) AS r OFFSET 0) AS ended`;
// The key of a step is a UUID, but not of version 7.
const BEGIN_STEP = `SELECT (r).status, (r).headers, (r).body FROM (SELECT set_config('idempotency.key_format', 'text', true),
  idempotency_begin_request($1, $2, $3, coalesce(sha256(${FINGERPRINT} || $7::bytea), ${FINGERPRINT}), NULL, $8) AS r OFFSET 0) AS begun`;
const END_STEP = 'SELECT idempotency_complete($1, $2, 200, $3)';
// Without a write, a page or a redirect is not stored. This lock counts as one.
const HAS_STEPS = 'SELECT FROM idempotency_keys WHERE principal_id = $1 AND key = $2 FOR KEY SHARE';
const SETTINGS = `SELECT 1000 * extract(epoch FROM coalesce(nullif(current_setting('lock_timeout')::interval, '0'), idempotency_setting('wait_timeout')::interval)),
  replace(idempotency_setting('error_url'), '{code}', 'request_in_progress')`;
const IN_PROGRESS = 'The first request with this Idempotency-Key is still running. Retry later with the same key.';
const ATTEMPTS = 4;
const PATIENCE = 30_000;

/** The id of a resource, if it is a UUID. */
function idOf(body) {
  try {
    const id = JSON.parse(body)?.id;
    return isUuid(id) ? id : null;
  } catch {
    return null; // no JSON
  }
}

const said = new Set();
/** Once for each operation. */
function warn(action, text) {
  const warning = `${action} ${text}`;
  if (said.has(warning)) return;
  said.add(warning);
  process.emitWarning(`pg-idempotency: ${warning}`);
}

class UnknownPrincipal extends Error {}

class Exchange {
  #context;
  #request;
  #held;
  #framework;
  #principal;
  #key;
  #isForm; // whether the key is in a hidden field, which counts more than a header that some browsers add
  #action;
  #claims; // the arguments of idempotency_begin_request, if there is a key; then those that a first request to version 1.0 had
  #json; // the body that a parser has made
  #isPassedOn = false; // to handlers that follow, which Express calls only once
  #isInSteps = false;
  #lastStep;
  #refusal; // a problem that a step found

  /**
   * @param context { take, running, pool, options }
   * @param framework starts the handler (run), the error handler (fail), the handlers that follow (pass), or what follows if we respond ourselves (skip)
   */
  constructor(context, request, framework) {
    this.#context = context;
    this.#request = request;
    this.#framework = framework;
  }

  /** Whether a request has a key that counts. Sets request.idempotency. */
  async prepare() {
    const { options } = this.#context;
    const request = this.#request;
    this.#action = options.action(request);
    this.#principal = principalOf(await options.principal(request));
    const field = keyInForm(request);
    this.#isForm = Boolean(field);
    this.#key = field ?? request.headers['idempotency-key'] ?? (options.keyRequired ? '' : undefined);
    request.idempotency = new Idempotency(this.#principal, this.#isKeyed);
    if (this.#key && this.#principal === undefined) {
      warn(this.#action, 'got an Idempotency-Key, which has no effect, because principal() returned nothing. Put your authentication before idempotent().');
    }
    return this.#isKeyed;
  }

  /**
   * Resolves with the response to send, or with nothing if the handler leaves it to others.
   * @param held holds back the response. next(start) calls start(resolve, reject), and resolves with the response that follows:
   *   { status, headers, body, isStream }, or with nothing if the handler leaves it to others.
   */
  async respond(held) {
    this.#held = held;
    let response;
    try {
      response = await (this.#isKeyed ? this.#respondOnce() : this.#attempts());
    } catch (error) {
      response = await this.#fail(error);
    }
    if (response?.isOurs) {
      if (this.#isForm) response = readable(response);
      this.#held.reset();
      await this.#held.next((resolve) => this.#framework.skip(response, resolve));
    }
    return response;
  }

  /** A retry of a request that runs in this process waits here, without a connection. So one slow request does not stop the others. */
  async #respondOnce() {
    const { running } = this.#context;
    const id = `${this.#principal} ${this.#key}`;
    const end = Date.now() + (this.#context.waitTimeout ?? 10_000);
    while (this.#key && running.has(id)) {
      if (!await within(end - Date.now(), new Promise((resolve) => { running.get(id).push(resolve); }))) {
        return this.#problem(409, 'request_in_progress', IN_PROGRESS, { retryAfter: '1', type: this.#context.inProgressUrl });
      }
    }
    const waiting = [];
    running.set(id, waiting);
    try {
      const { options } = this.#context;
      const request = this.#request;
      const path = pathOf(request.originalUrl);
      const query = path === request.originalUrl ? [] : [Buffer.from(request.originalUrl.slice(path.length + 1))];
      const bodies = await bodiesOf(request);
      if (request.body && typeof request.body === 'object' && !request.rawBody && !Buffer.isBuffer(request.body) && bodies.length === 1) [this.#json] = bodies;
      this.#claims = bodies.map((body) => [this.#principal, this.#key, this.#action, request.method, path, body,
        options.location(request), options.correlationId(request), ...query]);
      return await this.#attempts(this.#claims);
    } finally {
      running.delete(id);
      for (const wake of waiting) wake(true);
    }
  }

  /** Runs something in a transaction, and again if the database asks for it. Resolves with its result, or with a problem. */
  async #attempts(claims, run = (transaction) => this.#attempt(claims, transaction)) {
    const { isolationLevel } = this.#context.options;
    const start = [isolationLevel ? [`BEGIN ISOLATION LEVEL ${isolationLevel}`] : ['BEGIN', [], claims && 'idempotency_transaction']];
    if (!claims && this.#principal) start.push(["SELECT set_config('app.principal', $1, true)", [this.#principal]]);
    for (let attempt = 1; ; attempt++) {
      const transaction = new Transaction(this.#context.take, start);
      try {
        const response = await run(transaction);
        if (transaction.isRunning) await transaction.end();
        transaction.leave();
        return response;
      } catch (error) {
        await transaction.end();
        const response = await this.#responseTo(error, transaction, attempt).catch((final) => {
          transaction.leave(); // a timer that the handler has started can go on
          throw final;
        });
        if (response) return response;
      }
      await pause(Math.random() * 20 * attempt);
    }
  }

  get #isKeyed() { return this.#principal !== undefined && this.#key !== undefined; }

  async #attempt(claims, transaction) {
    if (claims) {
      const known = await this.#begin(transaction, claims);
      if (known) return known;
      this.#report('started');
    }
    const response = await this.#run(transaction);
    if (this.#refusal) return this.#refusal;
    if (!response) return undefined;
    if (this.#isInSteps) return this.#endSteps(response);
    if (response.hasFailed && !claims) return response;
    if (!claims) return this.#endWithoutKey(transaction, response);
    if (response.status < 300 && !transaction.isUsed && !/^text\/html/.test(response.headers['content-type'])) { // a page may be a form that is shown again
      warn(this.#action, 'ran no statement in its transaction. If it writes to the database, use the pool that idempotency() returns, and AsyncResource.bind() for functions that a shared queue calls.');
    }
    return await this.#end(transaction, response);
  }

  /** Resolves with a response if there is no need to run the handler. */
  async #begin(transaction, [claim, claimOfOlderVersion]) {
    const isFirst = this.#context.waitTimeout === undefined;
    const name = claim.length > 8 ? 'idempotency_begin_query' : 'idempotency_begin';
    const statement = claim.length > 8 ? BEGIN_WITH_QUERY : BEGIN;
    try {
      const [[status, headers, body, pid, key], , settings] = await transaction.run([statement, claim, name], SAVEPOINT, ...(isFirst ? [[SETTINGS]] : []));
      if (isFirst) Object.assign(this.#context, { waitTimeout: Number(settings[0]), inProgressUrl: settings[1] });
      transaction.prepare(pid);
      this.#request.idempotency.useKey(key);
      if (status === null) return undefined;
      if (claimOfOlderVersion && body?.includes('"idempotency_key_reuse"') && !headers.includes('Idempotent-Replay')) return await this.#begin(transaction, [claimOfOlderVersion]);
      return this.#known({ status: Number(status), headers: JSON.parse(headers), body });
    } catch (error) {
      if (error.code === '42883' && /idempotency/.test(error.message)) {
        throw new Error('pg-idempotency: the functions in this database are older than this package. Run: migrations/migrate up', { cause: error });
      }
      if (error.code === '23503' && error.detail?.startsWith('{"status"') && this.#context.options.createPrincipals) throw new UnknownPrincipal();
      return this.#responseIn(error);
    }
  }

  /** The response that an error of idempotency_begin_request carries. */
  #responseIn(error) {
    if (!error.detail?.startsWith('{"status"')) throw error;
    return this.#known(JSON.parse(error.detail));
  }

  /** Resolves with the response of the handler or, if it throws, of the error handler. */
  async #run(transaction) {
    const { idempotency } = this.#request;
    idempotency.start();
    idempotency.beginSteps = () => this.#beginSteps(transaction);
    if (idempotency.attempt > 1 && this.#json) this.#request.body = JSON.parse(this.#json); // the handler may have changed it
    try {
      const response = await transaction.lend(() => this.#responseOfHandler(transaction));
      if (!transaction.isIdle) await transaction.idle();
      // The handler may have turned a conflict that will pass into an error response.
      if (this.#isKeyed && response?.status >= 300 && transaction.retryable) throw transaction.error;
      transaction.leave();
      return response;
    } catch (error) {
      transaction.open = false;
      if (!this.#isKeyed || transaction.retryable) throw error;
      this.#isPassedOn = Boolean(this.#framework.pass);
      return { ...await this.#fail(error), hasFailed: true };
    }
  }

  async #responseOfHandler(transaction) {
    const { socket } = this.#request.raw ?? this.#request;
    let timer;
    let response;
    try {
      response = await this.#held.next((resolve, reject) => {
        // If nobody waits for the response, and the handler does nothing, it would hold its connection for ever.
        const giveUp = () => {
          if (transaction.hasBeenQuiet(PATIENCE)) reject(new Error(`pg-idempotency: ${this.#action} did not respond, and its client has gone`));
          else timer = setTimeout(giveUp, PATIENCE);
        };
        timer = () => { timer = setTimeout(giveUp, PATIENCE); };
        if (socket.destroyed) timer();
        else socket.once('close', timer);
        this.#framework.run(resolve, reject);
      });
    } finally {
      if (typeof timer === 'function') socket.off('close', timer);
      else clearTimeout(timer);
    }
    if (response || !transaction.isUsed || !this.#framework.pass) return response;
    // The next handler responds to this work.
    this.#isPassedOn = true;
    return this.#held.next(this.#framework.pass);
  }

  /** The handler goes on without a transaction, and each of its steps has one. */
  async #beginSteps(transaction) {
    await transaction.end();
    transaction.leave();
    if (!this.#isKeyed) {
      if (this.#principal === undefined) throw new Error(`pg-idempotency: ${this.#action} runs in steps, so principal() has to return the user.`);
      this.#refuse(this.#problem(400, 'validation_failed', 'This operation needs the header Idempotency-Key.'));
    }
    this.#isInSteps = true;
    this.#request.idempotency.step = (name, operation) => this.#step(name, operation);
  }

  /** Runs a part of the handler, unless an earlier request with this key has done that. All get the same result. */
  async #step(name, operation) {
    const key = this.#request.idempotency.key(`step ${name}`);
    const [[,, action, method, path, bytes,, correlationId, query]] = this.#claims;
    const begin = [BEGIN_STEP, [this.#principal, key, `${action} ${name}`, method, path, bytes, query, correlationId], 'idempotency_step'];
    const result = await this.#attempts(undefined, async (transaction) => {
      const [[status, headers, body]] = await transaction.run(begin);
      if (status === '200') return { body };
      if (status) return this.#known({ status: Number(status), headers: JSON.parse(headers), body });
      const value = await transaction.lend(operation);
      await transaction.idle();
      transaction.leave();
      const [json] = await transaction.commit([END_STEP, [this.#principal, key, JSON.stringify(value ?? null)]]);
      return { body: json };
    }).catch((error) => this.#responseIn(error));
    if (result.isOurs) this.#refuse(result);
    this.#lastStep = key;
    return JSON.parse(result.body);
  }

  /** Ends the handler. Its request gets this problem, also if an error handler responds with something else. */
  #refuse(problem) {
    this.#refusal = problem;
    throw Object.assign(new Error(JSON.parse(problem.body).detail), { status: problem.status, statusCode: problem.status, expose: true });
  }

  /** Stores the response, or resolves with that of another request with this key, which was quicker. */
  async #endSteps(response) {
    if (response.status >= 500) return response;
    return this.#attempts(this.#claims, async (transaction) => {
      const known = await this.#begin(transaction, this.#claims);
      if (known) return known;
      if (this.#lastStep) await transaction.run([HAS_STEPS, [this.#principal, this.#lastStep]]);
      return this.#end(transaction, response);
    });
  }

  /** Commits, unless the response is an error. */
  async #endWithoutKey(transaction, response) {
    if (response.status >= 400) return response;
    await transaction.commit();
    this.#afterCommit();
    if (response.isStream) return response;
    return { ...response, headers: this.#headersOf(response) };
  }

  /** As the server adds them if there is a key. */
  #headersOf({ status, headers, body }) {
    const added = { ...(!headers['cache-control'] && { 'Cache-Control': 'no-store' }) };
    if (!/json/.test(headers['content-type']) || !body || body.length > 1e6) return added;
    let document;
    try {
      document = JSON.parse(body);
    } catch {
      return added;
    }
    const location = this.#context.options.location(this.#request);
    if (Number.isInteger(document?.version) && !headers.etag) added.ETag = `"${document.version}"`;
    if (status === 201 && location && isUuid(document?.id) && !headers.location) added.Location = location.replaceAll('{resource_id}', document.id.toLowerCase());
    return added;
  }

  async #end(transaction, response) {
    const { status, body, headers } = response;
    const isRedirect = status > 300 && status < 304 && headers.location;
    const isError = response.hasFailed || (status >= 300 && !isRedirect);
    const isSecret = this.#request.idempotency.hasSecret && !isError && body?.length > 0;
    if (body?.length && !isSecret && (typeof body === 'string' ? body.includes('\0') : !isUtf8(body) || body.includes(0))) {
      if (isError) return response;
      throw new TypeError(`pg-idempotency: ${this.#action} responds with binary data, and retries could not get it. ${
        headers['content-encoding'] ? 'Put compression() before idempotent().' : 'Keep this route out of idempotency.'}`);
    }
    const text = body?.length && !isSecret ? String(body) : null; // the server may log what it gets
    const end = [END, [this.#principal, this.#key, status, text, isSecret, isSecret ? idOf(body) : null, this.#context.options.location(this.#request),
      JSON.stringify(headers)], 'idempotency_end'];
    // Every success is stored. Only the server knows which errors are.
    const [stored, headersText, sent] = isError ? (await transaction.run(['ROLLBACK TO operation'], end))[1] : await transaction.commit(end);
    const isStored = stored === 't';
    if (isError && isStored) await transaction.commit();
    if (isStored) this.#afterCommit(isError);
    this.#report(isStored ? 'stored' : 'not_stored', { status });
    return isStored ? { status, headers: JSON.parse(headersText), body: isSecret ? body : sent } : response;
  }

  /** Jobs and mails of a success. A failure of one is not one of the request. */
  #afterCommit(isError = false) {
    for (const call of isError ? [] : this.#request.idempotency.calls) {
      (async () => call())().catch((error) => this.#report('failed', { error }));
    }
  }

  /** Throws the error if it concerns the application. Resolves with nothing if a new attempt can help. */
  async #responseTo(error, transaction, attempt) {
    if (error instanceof UnknownPrincipal && attempt < ATTEMPTS) {
      await this.#context.pool.query('INSERT INTO principals (id) VALUES ($1) ON CONFLICT DO NOTHING', [this.#principal]);
      return undefined;
    }
    if (transaction.inDoubt) {
      this.#report('in_doubt', { error });
      // With a key, idempotency_begin_request knows whether it was committed. Without a key nobody does.
      if (!this.#isKeyed) {
        return this.#problem(500, 'outcome_unknown',
          'The connection to the database was lost at the end. Check whether the request took effect before you send it again.', { error });
      }
    }
    const hasRun = this.#request.idempotency.attempt > 0;
    if (!transaction.retryable || (hasRun && !this.#isKeyed)) throw error;
    if (attempt === ATTEMPTS || this.#isPassedOn) return this.#problem(503, 'service_unavailable', 'The server is busy. Retry later.', { error, retryAfter: '1' });
    this.#report('retried', { error });
    return undefined;
  }

  #fail(error) { return this.#held.next(() => this.#framework.fail(error)); }

  #known(response) {
    this.#report(response.headers['Idempotent-Replay'] ? 'replayed' : 'refused', { status: response.status });
    return { ...response, isOurs: true };
  }

  /** A problem document (RFC 9457). */
  #problem(status, code, detail, { error, retryAfter, type = 'about:blank' } = {}) {
    this.#report(error ? 'failed' : 'refused', { status, error });
    const document = { type, title: STATUS_CODES[status], status, detail, code,
      correlation_id: this.#context.options.correlationId(this.#request) };
    const headers = { 'Content-Type': 'application/problem+json', ...(retryAfter && { 'Retry-After': retryAfter }) };
    return { status, headers, body: JSON.stringify(document), isOurs: true };
  }

  #report(event, details) {
    try {
      this.#context.options.onEvent({ event, action: this.#action, ...details });
    } catch (error) {
      console.error(error); // a failure of your metrics does not fail the request
    }
  }
}

/** Whether a request writes. Others run as if this package was not there. */
const isWrite = ({ method }) => !['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(method);

module.exports = { Exchange, isWrite, warn };
