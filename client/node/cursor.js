// @ts-check
'use strict';
// A cursor or a COPY of the handler. It keeps the connection until it ends.
const { withResolvers, within } = require('./promises.js');

const SECOND = 1000;

/** @type {WeakSet<object>} */
const submitted = new WeakSet();

/**
 * Whether it is an object that talks to the server itself, and that client.query() returns at once.
 * @param {any} query
 */
const isCursor = (query) => typeof query?.submit === 'function';

/**
 * Tells a cursor that it will not run. A cursor that has run gets its errors from the client.
 * @param {any[]} query the arguments of client.query()
 * @param {unknown} error
 */
function refuseCursor([cursor, ...rest], error) {
  if (submitted.has(cursor)) return;
  cursor.callback ??= rest.find((argument) => typeof argument === 'function');
  cursor.handleError(error);
}

class RunningCursor {
  #cursor;
  #socket;
  #end = withResolvers();
  /** Whether it has delivered the rows that the handler asked for, and has more. */
  isSuspended = false;
  /** The seconds since its last traffic. */
  quietSeconds = 0;
  /** @type {unknown} */
  error;

  /**
   * @param {any} client
   * @param {any[]} query the arguments of client.query()
   */
  constructor(client, query) {
    [this.#cursor] = query;
    this.#socket = client.connection.stream;
    this.#on('handleDataRow', () => (this.isSuspended = false));
    this.#on('handlePortalSuspended', () => (this.isSuspended = true));
    this.#on('handleReadyForQuery', () => this.#end.resolve(true));
    this.#on('handleError', (error) => {
      this.error = error;
      this.#end.resolve(true);
    });
    client.query(...query);
    submitted.add(this.#cursor);
  }

  /** Resolves with true when it has ended, or with false after a second without traffic. */
  async ends() {
    for (;;) {
      const traffic = this.#traffic;
      if (await within(SECOND, this.#end.promise)) return true;
      this.quietSeconds = Object.is(traffic, this.#traffic) ? this.quietSeconds + 1 : 0;
      if (this.quietSeconds > 0) return false;
    }
  }

  close() {
    const cursor = this.#cursor;
    if (!cursor.close) {
      cursor.destroy?.();
      return;
    }
    cursor.close();
    // The handler would take an empty result for the end of the rows.
    const error = new Error('pg-idempotency: this cursor was closed at the end of its request');
    cursor.read = (rows, callback) =>
      callback ? process.nextTick(callback, error) : Promise.reject(error);
  }

  get #traffic() {
    return this.#socket.bytesRead + this.#socket.bytesWritten;
  }

  /**
   * @param {string} name of a method that the client calls
   * @param {(message: unknown) => void} listener
   */
  #on(name, listener) {
    const cursor = this.#cursor;
    const method = cursor[name];
    cursor[name] = (...args) => {
      listener(args[0]);
      return method?.apply(cursor, args);
    };
  }
}

module.exports = { RunningCursor, isCursor, refuseCursor };
