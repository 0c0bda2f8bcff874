'use strict';
// A body that no parser has read yet. The fingerprint needs it before the handler reads it.
const { IncomingMessage } = require('node:http');
const { Http2ServerRequest } = require('node:http2');
const { BODY_MAX } = require('./held.js');
const { ContentTooLarge } = require('./spool.js');

const TOO_LARGE =
  'got an unread body of more than 64 MB with a key. For more, put multer() before idempotent().';

/** @param {unknown} stream */
const isUnread = (stream) =>
  (stream instanceof IncomingMessage || stream instanceof Http2ServerRequest) &&
  !stream.readableDidRead &&
  !stream.readableFlowing;

/**
 * Whether all bytes have arrived. In HTTP/2, the member "complete" waits until they were read.
 * @param {IncomingMessage | Http2ServerRequest} stream
 */
const hasArrived = (stream) =>
  stream instanceof IncomingMessage ? stream.complete : stream.stream.readableEnded;

/**
 * Reads all bytes, and puts them back before the stream can end. Throws ContentTooLarge.
 * @param {IncomingMessage | Http2ServerRequest} stream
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
        reject(new ContentTooLarge(TOO_LARGE));
      } else if (hasArrived(stream)) {
        const body = Buffer.concat(chunks);
        stop().unshift(body);
        resolve(body);
      }
    }

    if (stream.destroyed) abort();
    else if (Number(stream.headers['content-length']) > BODY_MAX)
      reject(new ContentTooLarge(TOO_LARGE));
    else if (hasArrived(stream)) read();
    else stream.on('readable', read).on('close', abort);
  });
}

module.exports = { isUnread, peek };
