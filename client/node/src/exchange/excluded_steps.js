'use strict';
// Runs the steps of a handler on an excluded route. An operator switches this package off with the
// rule exclude, so each step still runs in a transaction of its own, but no result is stored.
const { Transaction, current } = require('../transaction/transaction.js');

class ExcludedSteps {
  #parts;

  /** @param {Pick<import('./exchange.js').Parts, 'shared' | 'route' | 'context'>} parts */
  constructor(parts) {
    this.#parts = parts;
  }

  /**
   * Runs one step. Its result is converted to JSON and back, so that the handler gets the same
   * value as from a step whose result is stored.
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

exports.ExcludedSteps = ExcludedSteps;
