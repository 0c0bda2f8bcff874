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

const STEPS_NEED_KEY = {
  status: 400,
  detail: 'validation_failed',
  message: 'This operation needs the header Idempotency-Key.',
};
const STEPS_NEED_USER = {
  status: 401,
  detail: 'unknown_principal',
  message: 'This operation needs a user. Sign in first.',
};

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
  /** @type {Map<Transaction | undefined, Hooks>} The handler and each step have their own. */
  #hooksOf = new Map();

  hasSecret = false;
  /** Whether the request has a key, but neither a user nor a guest. */
  lacksUser = false;
  /** @type {Steps | undefined} */
  steps;
  /** @type {import('./excluded_steps.js').ExcludedSteps | undefined} */
  excludedSteps;
  /** @type {() => Promise<void>} The exchange replaces it if the request has own commits. */
  markEffect = async () => {};
  /** @type {() => Promise<void>} The exchange replaces it, unless it leaves the request alone. */
  beginSteps = async () => {
    if (this.excludedSteps) return;
    const { status, detail, message } = this.lacksUser ? STEPS_NEED_USER : STEPS_NEED_KEY;
    this.#route.report('refused', { status, detail });
    throw Object.assign(new Error(message), { status, statusCode: status, expose: true });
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
    /** The hooks that the handler has added. */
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

  /** Whether an earlier attempt had finished steps of this request when the handler began. */
  get isResumed() {
    return JSON.parse(this.#claim ?? '{}').has_steps === true;
  }

  /**
   * Before the handler runs.
   * @param {Transaction | undefined} transaction none with own commits
   * @param {string} claim from idempotency_open
   */
  beginAttempt(transaction, claim) {
    this.idempotency.attempt = 1;
    this.#claim = claim;
    this.hasSecret = this.#route.rules.oneTimeSecret ?? false;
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
