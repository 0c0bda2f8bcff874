'use strict';
// The steps of a handler on an excluded route. The rule exclude is how an operator switches this
// package off, so each step still runs in a transaction of its own, but nothing is stored.
const { Transaction, current } = require('../transaction.js');

class ExcludedSteps {
  #parts;

  /** @param {Pick<import('../exchange.js').Parts, 'shared' | 'route' | 'context'>} parts */
  constructor(parts) {
    this.#parts = parts;
  }

  /**
   * Resolves with the result as JSON would keep it, because a step with a key does so too.
   * @param {string} name
   * @param {() => unknown} operation
   */
  async run(name, operation) {
    const { shared, route, context } = this.#parts;
    const transaction = new Transaction(shared.database);
    const hooks = context.newHooks(transaction);
    let json;
    try {
      json = JSON.stringify(await transaction.lend(operation)) ?? 'null';
      await transaction.finish();
      await transaction.commit();
    } catch (error) {
      await transaction.end();
      transaction.fail();
      if (error === transaction.session.failure) route.report('failed', { status: 500, error });
      throw error;
    }
    await transaction.end();
    transaction.resume();
    current.run(transaction, () => hooks.run());
    return JSON.parse(json);
  }
}

module.exports = { ExcludedSteps };
