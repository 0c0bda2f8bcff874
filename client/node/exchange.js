'use strict';
// Runs a request until it has its one response. The HTTP rules are in the SQL functions that it calls.
const { isUtf8 } = require('node:buffer');
const { STATUS_CODES } = require('node:http');
const { setTimeout: pause } = require('node:timers/promises');
const { bodiesOf, pathOf } = require('./body.js');
const { keysInForm, readable } = require('./form.js');
const { Hooks } = require('./hooks.js');
const { Idempotency, isUuid, principalOf } = require('./key.js');
const { printable, warn } = require('./log.js');
const { within } = require('./promises.js');
const { Transaction, current } = require('./transaction.js');

// A function in FROM would first fill a table with its row. Policies of row-level security can use the setting.
const begin = (fingerprint) => `SELECT (r).status, (r).headers, (r).body, pg_backend_pid(), idempotency_key_of_header($2), txid_current_if_assigned()
  FROM (SELECT set_config('app.principal', $1, true), idempotency_begin_request($1::uuid, $2, $3, ${fingerprint}, $7, $8) AS r OFFSET 0) AS begun`;
const FINGERPRINT = 'idempotency_fingerprint($4, $5, $6::bytea)';
const BEGIN = begin(FINGERPRINT);
const BEGIN_WITH_QUERY = begin(`sha256(${FINGERPRINT} || $9::bytea)`);
const SAVEPOINT = ['SAVEPOINT operation', [], 'idempotency_savepoint'];
const END = `SELECT (r).stored, (r).headers, (r).body
  FROM (SELECT idempotency_end_with_headers($1, $2, $3, $4, $5, $6, $7, $8) AS r OFFSET 0) AS ended`;
// The key of a step is a UUID, but not of version 7.
const BEGIN_STEP = `SELECT (r).status, (r).headers, (r).body, txid_current_if_assigned() FROM (SELECT set_config('idempotency.key_format', 'text', true),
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

/** Whether a redirect is a success: the browser goes on to another page with GET. */
const isRedirect = ({ status, headers }) => status > 300 && status < 304 && Boolean(headers.location);

const isSuccess = (response) => !response.hasFailed && (response.status < 300 || isRedirect(response));

/** Such a page may be a form that is shown again, with a mistake to correct. */
const isPageWithForm = ({ headers, body }) => /^text\/html/.test(headers['content-type']) && /<form\b/i.test(body);

const isUsableKey = (value) => typeof value === 'string' && !value.includes('\0');

class UnknownPrincipal extends Error {}

class Exchange {
  #context;
  #request;
  #held;
  #framework;
  #principal;
  #key;
  #fields; // the values of the hidden field, which counts more than a header that some browsers add
  #action;
  #claims; // the arguments of idempotency_begin_request, if there is a key; then those that a first request to version 1.0 had
  #json; // the body that a parser has made
  #isPassedOn = false; // to handlers that follow, which Express calls only once
  #lastLogged;
  #isInSteps = false;
  #lastStep;
  #stepNames = new Set();
  #refusal; // a problem that a step found
  #stepError; // it ends the request, even if the handler catches it
  #hadTemporaryError = false; // in a step that has failed
  #hooks = this.#newHooks(); // of the latest attempt
  #hooksOf = new WeakMap(); // each attempt and each step has its own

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
    const user = await options.principal(request);
    try {
      this.#principal = principalOf(user);
    } catch (error) {
      throw this.#logged(error);
    }
    this.#fields = keysInForm(request);
    this.#key = this.#fields.length ? this.#fields.find(isUsableKey) ?? '' : request.headers['idempotency-key'] ?? (options.keyRequired ? '' : undefined);
    request.idempotency = new Idempotency(this.#principal, (call) => (this.#hooksOf.get(current.getStore() ?? this) ?? this.#hooks).add(call));
    if (this.#key && this.#principal === undefined) {
      warn(this.#route, 'got an Idempotency-Key, which has no effect, because principal() returned nothing. Put your authentication before idempotent().');
    }
    return this.#isKeyed;
  }

  /** Takes the place of respond() for a request without a key that has no transaction. Each of its statements has committed at once. */
  endWithoutTransaction(status) {
    this.#warnOfLateField();
    if (status < 400) this.#hooks.run();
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
      if (this.#fields.length) response = readable(response);
      this.#held.reset();
      await this.#held.next((resolve) => this.#framework.skip(response, resolve));
    }
    return response;
  }

  /** A retry of a request that runs in this process waits here, without a connection. So one slow request does not stop the others. */
  async #respondOnce() {
    if (this.#fields.length > 1 || !this.#fields.every(isUsableKey)) {
      return this.#problem(400, 'validation_failed', 'The field idempotency_key of this form must have one value, which is a key.');
    }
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
    const inDoubt = [];
    try {
      for (let attempt = 1; ; attempt++) {
        const transaction = new Transaction(this.#context.take, start);
        try {
          const response = await run(transaction);
          await transaction.end();
          this.#conclude(transaction);
          return response;
        } catch (error) {
          await transaction.end();
          const response = await this.#responseTo(error, transaction, attempt).catch((final) => {
            if (final === transaction.failure) this.#logged(final);
            transaction.fail();
            throw final;
          });
          if (transaction.inDoubt && transaction.id) inDoubt.push(transaction);
          else if (transaction.inDoubt) transaction.resume();
          else transaction.abandon();
          if (response) return response;
        }
        await pause(Math.random() * 20 * attempt);
      }
    } finally {
      for (const transaction of inDoubt) await this.#resolveDoubt(transaction);
    }
  }

  /** Lets the work run that has waited for the end of a transaction. Its connection is back in the pool. */
  #conclude(transaction) {
    transaction.resume();
    if (transaction.isCommitted) current.run(transaction, () => transaction.hooks?.run());
  }

  /** Asks the server about a COMMIT whose reply was lost. A later attempt has waited for the key, so the transaction has ended. */
  async #resolveDoubt(transaction) {
    try {
      const { rows: [{ status }] } = await this.#context.pool.query('SELECT txid_status($1) AS status', [transaction.id]);
      transaction.isCommitted = status === 'committed';
    } catch (error) {
      this.#report('in_doubt', { error });
    }
    if (transaction.isCommitted) this.#conclude(transaction);
    else transaction.abandon();
  }

  /** The name of the operation in messages. The default action has the path, and Express may know the route. */
  get #route() {
    const { method, originalUrl, baseUrl, route } = this.#request;
    const isDefault = this.#action === `${method} ${pathOf(originalUrl)}`;
    const hasParameters = typeof route?.path === 'string' && route.path.includes(':');
    return printable(isDefault && hasParameters ? `${method} ${baseUrl ?? ''}${route.path}` : this.#action);
  }

  #newHooks() { return new Hooks((error) => this.#report('failed', { error })); }

  /** Gives a transaction the hooks that code in it adds. */
  #useHooks(transaction, hooks) {
    transaction.hooks = hooks;
    this.#hooksOf.set(transaction, hooks);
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
    const doom = this.#stepError ?? (transaction.isDoomed ? transaction.failure : undefined);
    if (doom && response?.status >= 500) {
      this.#logged(doom);
      return response;
    }
    if (doom) throw this.#logged(doom);
    if (!response) return undefined;
    if (this.#isInSteps) return this.#endSteps(response);
    if (response.hasFailed && !claims) return response;
    if (!claims) return this.#endWithoutKey(transaction, response);
    if (isSuccess(response) && !transaction.isUsed && !isPageWithForm(response)) {
      warn(this.#route, 'ran no statement in its transaction. If it writes to the database, use the pool that idempotency() returns, and AsyncResource.bind() for functions that a shared queue calls.');
    }
    await this.#checkRedirect(transaction, response);
    return this.#end(transaction, response);
  }

  /** Other redirects than 301, 302 and 303 roll back, but their client may end at a success. */
  async #checkRedirect(transaction, response) {
    const { status, hasFailed } = response;
    if (hasFailed || status >= 400 || isSuccess(response) || !await transaction.undoAndAsk()) return;
    throw this.#logged(new Error(`pg-idempotency: ${this.#route} redirects with ${status} after a write, which cannot be stored. Redirect with 303 and a Location.`));
  }

  /** Resolves with a response if there is no need to run the handler. */
  async #begin(transaction, [claim, claimOfOlderVersion]) {
    const isFirst = this.#context.waitTimeout === undefined;
    const name = claim.length > 8 ? 'idempotency_begin_query' : 'idempotency_begin';
    const statement = claim.length > 8 ? BEGIN_WITH_QUERY : BEGIN;
    try {
      const [[status, headers, body, pid, key, id], , settings] = await transaction.run([statement, claim, name], SAVEPOINT, ...(isFirst ? [[SETTINGS]] : []));
      if (isFirst) Object.assign(this.#context, { waitTimeout: Number(settings[0]), inProgressUrl: settings[1] });
      transaction.prepare(pid);
      transaction.id = id;
      this.#request.idempotency.useKey(key);
      if (status === null) return undefined;
      if (claimOfOlderVersion && body?.includes('"idempotency_key_reuse"') && !headers.includes('Idempotent-Replay')) return await this.#begin(transaction, [claimOfOlderVersion]);
      return this.#known({ status: Number(status), headers: JSON.parse(headers), body });
    } catch (error) {
      if (error.code === '42883' && /idempotency/.test(error.message)) {
        throw new Error('pg-idempotency: the functions in this database are missing, or older than this package. Run: migrations/migrate up', { cause: error });
      }
      if (error.code === 'IK005') throw new Error(`pg-idempotency: ${error.message}. Run: migrations/migrate up`, { cause: error });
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
    this.#hooks = this.#newHooks();
    this.#useHooks(transaction, this.#hooks);
    idempotency.beginSteps = () => this.#beginSteps(transaction);
    if (idempotency.attempt > 1 && this.#json) this.#request.body = JSON.parse(this.#json); // the handler may have changed it
    try {
      const response = await transaction.lend(() => this.#responseOfHandler(transaction));
      await transaction.finish();
      // The handler may have turned a conflict that will pass into an error response.
      if (this.#isKeyed && response?.status >= 300 && transaction.retryable) throw transaction.error;
      return response;
    } catch (error) {
      transaction.close();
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
          if (transaction.hasBeenQuiet(PATIENCE)) reject(new Error(`pg-idempotency: ${this.#route} did not respond, and its client has gone`));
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
    if (this.#isInSteps) return;
    await transaction.finish();
    const hasWritten = this.#isKeyed && await transaction.undoAndAsk();
    await transaction.end();
    if (hasWritten) {
      transaction.fail();
      this.#stepError = new Error(`pg-idempotency: ${this.#route} has written before inSteps(), and that would be rolled back. Write in a step, or before idempotent().`);
      throw this.#stepError;
    }
    transaction.resume();
    if (!this.#isKeyed) {
      if (this.#principal === undefined) throw new Error(`pg-idempotency: ${this.#route} runs in steps, so principal() has to return the user.`);
      this.#refuse(this.#problem(400, 'validation_failed', 'This operation needs the header Idempotency-Key.'));
    }
    this.#isInSteps = true;
    this.#request.idempotency.step = (name, operation) => this.#step(name, operation);
  }

  /** Runs a part of the handler, unless an earlier request with this key has done that. All get the same result. */
  async #step(name, operation) {
    const key = this.#request.idempotency.key(`step ${name}`);
    if (this.#stepNames.has(`${name}`)) {
      this.#stepError ??= new Error(`pg-idempotency: ${this.#route} has two steps with the name "${printable(name)}". Give each step a name of its own.`);
    }
    this.#stepNames.add(`${name}`);
    this.#checkSteps();
    const [[,, action, method, path, bytes,, correlationId, query]] = this.#claims;
    const begin = [BEGIN_STEP, [this.#principal, key, `${action} ${name}`, method, path, bytes, query, correlationId], 'idempotency_step'];
    let last; // the transaction of the last attempt
    const result = await this.#attempts(undefined, async (transaction) => {
      last = transaction;
      const [[status, headers, body, id]] = await transaction.run(begin);
      if (status === '200') return { body };
      if (status) return this.#known({ status: Number(status), headers: JSON.parse(headers), body });
      this.#checkSteps(); // another step may have been refused meanwhile
      transaction.id = id;
      this.#useHooks(transaction, this.#newHooks());
      const value = await transaction.lend(operation);
      await transaction.finish();
      const [json] = await transaction.commit([END_STEP, [this.#principal, key, JSON.stringify(value ?? null)]]);
      return { body: json };
    }).catch((error) => this.#failedStep(error, last));
    if (result.isOurs) this.#refuse(result);
    this.#lastStep = key;
    return JSON.parse(result.body);
  }

  /** Returns the problem of a step that was refused, or throws. A handler may go on only after an error of the step's own function. */
  #failedStep(error, transaction) {
    this.#hadTemporaryError ||= transaction.hadTemporaryError;
    const hasRun = this.#hooksOf.has(transaction);
    if (!hasRun && error?.detail?.startsWith('{"status"')) return this.#responseIn(error);
    if (!hasRun || transaction.isDoomed || error === transaction.failure) this.#stepError ??= transaction.failure ?? error;
    throw error;
  }

  /** No step runs after one was refused. The handler could take the refusal for a failure, and undo what another request is still doing. */
  #checkSteps() {
    if (this.#refusal) this.#refuse(this.#refusal);
    if (this.#stepError) throw this.#stepError;
  }

  /** Ends the handler. Its request gets this problem, also if an error handler responds with something else. */
  #refuse(problem) {
    this.#refusal = problem;
    throw Object.assign(new Error(JSON.parse(problem.body).detail), { status: problem.status, statusCode: problem.status, expose: true });
  }

  /** Stores the response, or resolves with that of another request with this key, which was quicker. */
  async #endSteps(response) {
    if (response.status >= 500 || (this.#hadTemporaryError && !isSuccess(response))) return this.#notStored(response);
    return this.#attempts(this.#claims, async (transaction) => {
      const known = await this.#begin(transaction, this.#claims);
      if (known) return known;
      if (this.#lastStep) await transaction.run([HAS_STEPS, [this.#principal, this.#lastStep]]);
      this.#useHooks(transaction, this.#hooks);
      return this.#end(transaction, response);
    });
  }

  /** Commits, unless the response is an error. */
  async #endWithoutKey(transaction, response) {
    this.#warnOfLateField();
    if (response.status >= 400) return response;
    await transaction.commit();
    if (response.isStream) return response;
    return { ...response, headers: this.#headersOf(response) };
  }

  #warnOfLateField() {
    if (this.#fields.length || !keysInForm(this.#request).length) return;
    warn(this.#route, 'got a form whose key has no effect, because it was parsed too late. Put express.urlencoded() or multer() before idempotent().');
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
    const isError = !isSuccess(response);
    const isSecret = this.#request.idempotency.hasSecret;
    // The handler may have made a final status of a timeout.
    if (isError && (isSecret || transaction.hadTemporaryError)) return this.#notStored(response);
    if (body?.length && !isSecret && (typeof body === 'string' ? body.includes('\0') : !isUtf8(body) || body.includes(0))) {
      if (isError) return response;
      throw new TypeError(`pg-idempotency: ${this.#route} responds with binary data, and retries could not get it. ${
        headers['content-encoding'] ? 'Put compression() before idempotent().' : 'Keep this route out of idempotency.'}`);
    }
    const text = body?.length && !isSecret ? String(body) : null; // the server may log what it gets
    // A secret can be in a header too. The server only has to know that a redirect has a Location.
    const shown = isSecret ? { ...(isRedirect(response) && { location: '/' }) } : headers;
    const end = [END, [this.#principal, this.#key, status, text, isSecret, isSecret ? idOf(body) : null, this.#context.options.location(this.#request),
      JSON.stringify(shown)], 'idempotency_end'];
    // Every success is stored. Only the server knows which errors are.
    const [stored, headersText, sent] = await (isError ? transaction.undo(end) : transaction.commit(end));
    if (stored !== 't') return this.#notStored(response);
    if (isError) await transaction.commit();
    this.#report('stored', { status });
    if (!isSecret) return { status, headers: JSON.parse(headersText), body: sent };
    const added = Object.entries(JSON.parse(headersText)).filter(([name]) => !(name.toLowerCase() in headers));
    return { status, headers: Object.fromEntries(added), body };
  }

  /** The response is sent as it is, and the key stays free. */
  #notStored(response) {
    this.#report('not_stored', { status: response.status });
    return response;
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

  /** Reports an error of ours once, because the error handler of the application may not log it. */
  #logged(error) {
    if (error !== this.#lastLogged) this.#report('failed', { error });
    this.#lastLogged = error;
    return error;
  }

  async #report(event, details) {
    try {
      await this.#context.options.onEvent({ event, action: this.#action, ...details });
    } catch (error) {
      console.error(error); // a failure of your metrics does not fail the request
    }
  }
}

/** Whether a request writes. Others run as if this package was not there. */
const isWrite = ({ method }) => !['GET', 'HEAD', 'OPTIONS', 'TRACE'].includes(method);

module.exports = { Exchange, isWrite };
