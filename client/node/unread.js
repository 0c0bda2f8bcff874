'use strict';
// A body that no parser has read yet. The fingerprint needs it before the handler reads it.
const { IncomingMessage } = require('node:http');
const { BODY_MAX } = require('./held.js');

const TOO_LARGE =
  'pg-idempotency: a body with a key can have 64 MB. For more, put multer() before idempotent().';

/** @param {unknown} stream */
const isUnread = (stream) =>
  stream instanceof IncomingMessage && !stream.readableDidRead && !stream.readableFlowing;

/**
 * Reads all bytes, and puts them back before the stream can end.
 * @param {IncomingMessage} stream
 * @returns {Promise<Buffer>}
 */
function peek(stream) {
  return new Promise((resolve, reject) => {
    /** @type {Buffer[]} */
    const chunks = [];
    let size = 0;
    const stop = () => stream.off('readable', read).off('close', abort);

    function abort() {
      stop();
      reject(Object.assign(new Error('pg-idempotency: the request was aborted'), { status: 400 }));
    }

    function read() {
      while (stream.readableLength > 0) {
        const chunk = stream.read();
        chunks.push(chunk);
        size += chunk.length;
      }
      if (size > BODY_MAX) {
        stop().resume();
        reject(Object.assign(new Error(TOO_LARGE), { status: 413, statusCode: 413 }));
      } else if (stream.complete) {
        const body = Buffer.concat(chunks);
        stop().unshift(body);
        resolve(body);
      }
    }

    if (stream.destroyed) abort();
    else if (stream.complete) read();
    else stream.on('readable', read).on('close', abort);
  });
}

module.exports = { isUnread, peek };
