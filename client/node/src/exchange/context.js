'use strict';
// The object request.idempotency, and the state behind it: the claim of the key, the steps and the
// onCommit() hooks.
const { randomUUID } = require('node:crypto');
const { NIL, derivedKey } = require('../base/key.js');
const { current } = require('../transaction/transaction.js');

/** @typedef {import('../transaction/transaction.js').Transaction} Transaction */
/** @typedef {import('../index.js').Idempotency} Idempotency */
/** @typedef {import('./steps.js').Steps} Steps */

const CONTEXT = Symbol('pg-idempotency');

/** The functions that a handler wants to have called after the commit. */
class Hooks {
  /** @type {(() => unknown)[]} */
  #calls = [];
  #report;
  #hasRun = false;

  /** @param {(error: unknown) => void} report gets the error of a hook */
  constructor(report) {
    this.#report = report;
  }

  get isEmpty() {
    return this.#calls.length === 0;
  }

  /**
   * After the commit, this calls the function at once.
   * @param {() => unknown} call
   */
  add(call) {
    if (this.#hasRun) this.#call(call);
    else this.#calls.push(call);
  }

  /**
   * Calls each hook once, including those that a hook adds. None waits for another one. Resolves
   * when they all have ended.
   */
  run() {
    const running = [];
    for (let call = this.#calls.shift(); call; call = this.#calls.shift())
      running.push(this.#call(call));
    this.#hasRun = true;
    return Promise.all(running);
  }

  /** @param {() => unknown} call */
  async #call(call) {
    try {
      await call();
    } catch (error) {
      this.#report(error);
    }
  }
}

class Context {
  #route;
  #principal;
  /** @type {string | undefined} */
  #claim;
  /** @type {string | undefined} takes the place of the key if there is none */
  #randomKey;
  /** @type {Map<Transaction | undefined, Hooks>} Each attempt and each step has its own. */
  #hooksOf = new Map();

  hasSecret = false;
  /** @type {Steps | undefined} */
  steps;
  /** @type {import('./excluded_steps.js').ExcludedSteps | undefined} */
  excludedSteps;
  /** @type {() => Promise<void>} The exchange replaces it if the request has own commits. */
  markEffect = async () => {};
  /** @type {() => Promise<void>} The exchange replaces it, unless it leaves the request alone. */
  beginSteps = async () => {
    if (this.excludedSteps) return;
    this.#route.report('refused', { status: 400, detail: 'validation_failed' });
    const error = new Error('This operation needs the header Idempotency-Key.');
    throw Object.assign(error, { status: 400, statusCode: 400, expose: true });
  };

  /**
   * @param {any} idempotency that of a request
   * @returns {Context}
   */
  static behind(idempotency) {
    return idempotency[CONTEXT];
  }

  /**
   * @param {import('./route.js').Route} route
   * @param {string | undefined} principal
   */
  constructor(route, principal) {
    this.#route = route;
    this.#principal = principal ?? NIL;
    /** The hooks that the latest run of the handler has added. */
    this.hooks = this.newHooks();
    // Handlers may take these functions out of their object.
    /** @satisfies {Idempotency & { [CONTEXT]: Context }} */
    const idempotency = {
      attempt: 0,
      key: (/** @type {string} */ purpose) => this.#key(`${purpose}`),
      markEffect: () => this.markEffect(),
      onCommit: (/** @type {() => unknown} */ call) => this.#currentHooks.add(call),
      oneTimeSecret: () => void (this.hasSecret = true),
      /** @type {Idempotency['step']} */
      step: (name, operation) => this.#currentSteps.run(`${name}`, operation),
      [CONTEXT]: this,
    };
    this.idempotency = idempotency;
  }

  /**
   * Before each run of the handler.
   * @param {Transaction | undefined} transaction none with own commits
   * @param {string} [claim] from idempotency_open
   */
  beginAttempt(transaction, claim) {
    this.idempotency.attempt++;
    this.#claim = claim;
    this.hasSecret = this.#route.rules.oneTimeSecret ?? false;
    this.steps = undefined;
    this.hooks = this.newHooks(transaction);
  }

  /**
   * Makes the list for the hooks that code in this transaction adds.
   * @param {Transaction} [transaction]
   */
  newHooks(transaction) {
    const hooks = new Hooks((error) => this.#route.report('failed', { error }));
    if (transaction) this.#hooksOf.set(transaction, hooks);
    return hooks;
  }

  get route() {
    return this.#route;
  }

  get #currentHooks() {
    return this.#hooksOf.get(current.getStore()) ?? this.hooks;
  }

  get #currentSteps() {
    const steps = this.steps ?? this.excludedSteps;
    if (steps) return steps;
    throw new Error('pg-idempotency: this handler has steps, so wrap it in inSteps()');
  }

  /**
   * The same as idempotency_key(principal_id, key, purpose) in SQL.
   * @param {string} purpose
   */
  #key(purpose) {
    if (!this.#claim)
      return derivedKey(this.#principal, (this.#randomKey ??= randomUUID()), purpose);
    const { principal_id: principal, key } = JSON.parse(this.#claim);
    return derivedKey(principal, key, purpose);
  }
}

exports.Context = Context;
exports.Hooks = Hooks;
