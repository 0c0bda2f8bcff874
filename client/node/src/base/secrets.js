'use strict';
// Reads the secrets of the application, and tells the operator when one is missing.
const { logError } = require('./log.js');
const { Secret, secretsIn } = require('./sealing_format.js');

const LABELS_MAX = 100;

const NO_SECRET =
  'pg-idempotency: requests with a key get a 500, because the secret that seals their responses ' +
  'is missing or shorter than 32 bytes. Set the environment variable IDEMPOTENCY_SECRET or the ' +
  'option secret. Every process needs the same value. Make one with: openssl rand -hex 32';

class Secrets {
  /** @type {Secret[]} */
  #all;
  /** @type {Set<string>} The unknown labels that the log has named. */
  #loggedLabels = new Set();

  /**
   * A missing secret is only logged, because a build such as `next build` runs the application's
   * modules where it has no secrets.
   * @param {unknown} option the option secret
   */
  constructor(option) {
    const text = option ?? '';
    if (typeof text !== 'string') {
      throw new TypeError(
        'pg-idempotency: the option secret has to be a string. Separate several secrets by commas.',
      );
    }
    let texts = secretsIn(text);
    if (texts?.length === 0) texts = secretsIn(process.env.IDEMPOTENCY_SECRET ?? '');
    this.#all = (texts ?? []).map((one) => new Secret(one));
    if (this.#all.length === 0) console.error(NO_SECRET);
  }

  /** Returns the secret for new keys. Logs and throws an error if there is none. */
  first() {
    if (this.#all.length === 0) throw logError(new Error(NO_SECRET));
    return this.#all[0];
  }

  /**
   * Returns the secret with this label. If there is none, it logs that, once per label.
   * @param {string} label
   */
  find(label) {
    const found = this.#all.find((secret) => secret.label === label);
    if (found || this.#loggedLabels.has(label)) return found;
    if (this.#loggedLabels.size === LABELS_MAX) this.#loggedLabels.clear();
    this.#loggedLabels.add(label);
    console.error(
      `pg-idempotency: a key was stored under a secret with the label ${label}, which this ` +
        'process lacks, so its retries get a 409 outcome_unknown. Give every process the same ' +
        'IDEMPOTENCY_SECRET or option secret, and keep an old secret in that list until its keys ' +
        'have expired.',
    );
    return undefined;
  }
}

exports.Secrets = Secrets;
