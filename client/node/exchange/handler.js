'use strict';
// The handler of the application, as an adapter offers it: how to start it, and how to get its
// response before the client does.

/** @typedef {import('./responses.js').Response} Response */
/** @typedef {import('../transaction.js').Transaction} Transaction */
/** @typedef {(resolve: (response?: Response) => void, reject: (error: unknown) => void) => void} Start */
/**
 * @typedef {object} Adapter
 * @property {Held} held
 * @property {boolean} [runsOnce] whether run() can be called only once
 * @property {Start} run starts the handler. It resolves with nothing if it leaves the request to others.
 * @property {(error: any) => void} fail starts the error handler
 * @property {(response: Response, done: () => void) => void} skip we respond in place of the handler
 * @property {() => void} [pass] starts the handlers that follow. Express does that only once, and it
 *   calls its error handler only once.
 */
/**
 * Holds back the response.
 * @typedef {object} Held
 * @property {(start: Start) => Promise<Response | undefined>} next resolves with the response that follows
 * @property {() => void} reset forgets the last one
 */

// A client with a key hangs up in order to retry, so its handler gets the time that a bank needs.
const PATIENCE_WITH_KEY = 300_000;
const PATIENCE_WITHOUT_KEY = 30_000;

/**
 * Calls a function if the client has gone, and the handler does nothing. It would hold its
 * connection for ever. Returns the function that ends the watch.
 * @param {import('node:net').Socket} socket
 * @param {{ transaction: Transaction, patience: number }} limit
 * @param {() => void} giveUp
 */
function watchClient(socket, { transaction, patience }, giveUp) {
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  const wait = () => {
    timer = setTimeout(() => (transaction.hasBeenQuiet(patience) ? giveUp() : wait()), patience);
  };
  if (socket.destroyed) wait();
  else socket.once('close', wait);
  return () => {
    socket.off('close', wait);
    clearTimeout(timer);
  };
}

class Handler {
  #adapter;
  #route;
  #socket;
  #patience;

  /** Whether the framework lets it run again. */
  canRunAgain = true;

  /**
   * @param {Adapter} adapter
   * @param {import('./route.js').Route} route
   * @param {{ request: any, isKeyed: boolean }} facts
   */
  constructor(adapter, route, { request, isKeyed }) {
    this.#adapter = adapter;
    this.#route = route;
    // In HTTP/2, the socket of a request is a proxy whose off() misses the listeners of its once().
    const { httpVersionMajor, stream, socket } = request.raw ?? request;
    this.#socket = httpVersionMajor === 2 ? stream : socket;
    this.#patience = isKeyed ? PATIENCE_WITH_KEY : PATIENCE_WITHOUT_KEY;
  }

  /**
   * Runs the handler in a transaction, until it has responded and has ended its own transactions.
   * @param {Transaction} transaction
   */
  async respondIn(transaction) {
    try {
      const response = await transaction.lend(() => this.#respond(transaction));
      await transaction.finish();
      return response;
    } catch (error) {
      transaction.stop();
      throw error;
    }
  }

  /**
   * Resolves with the response of the application's error handler.
   * @param {unknown} error
   * @returns {Promise<Response | undefined>}
   */
  async respondToError(error) {
    const { held, fail, pass } = this.#adapter;
    if (pass) this.canRunAgain = false;
    const response = await held.next(() => fail(error));
    return response && { ...response, followsException: true };
  }

  /**
   * Lets the framework go on with a response of ours.
   * @param {Response} response
   */
  async skip(response) {
    const { held, skip } = this.#adapter;
    held.reset();
    await held.next((resolve) => skip(response, resolve));
  }

  /** @param {Transaction} transaction */
  async #respond(transaction) {
    const { held, run, pass } = this.#adapter;
    if (this.#adapter.runsOnce) this.canRunAgain = false;
    let endWatch = () => {};
    let response;
    try {
      response = await held.next((resolve, reject) => {
        endWatch = watchClient(this.#socket, { transaction, patience: this.#patience }, () => {
          transaction.interrupt();
          reject(this.#route.error('did not respond, and its client has gone'));
        });
        run(resolve, reject);
      });
    } finally {
      endWatch();
    }
    if (response || !transaction.isUsed || !pass) return response;
    // The next handler responds to this work.
    this.canRunAgain = false;
    return held.next(pass);
  }
}

module.exports = { Handler };
