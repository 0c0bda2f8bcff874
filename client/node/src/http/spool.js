'use strict';
// The limits for the body of a keyed request, and the temporary file for a long one.
const { randomUUID } = require('node:crypto');
const { open, unlink } = require('node:fs/promises');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

const FILE_MAX = 2 * 1024 ** 3;
const CHUNK_SIZE = 1024 * 1024;

/** The client gets a 413. */
class ContentTooLarge extends Error {
  /**
   * @param {string} message follows the name of the route in the log
   * @param {string} limit for the client
   */
  constructor(message, limit) {
    super(message);
    this.detail = `A request with an Idempotency-Key can have at most ${limit}.`;
  }
}

const tooLong = () =>
  new ContentTooLarge(
    'got a body of more than 2 GB with a key. Send it in parts, or without a key.',
    '2 GB',
  );

const tooMuchText = () =>
  new ContentTooLarge(
    'got a form with a key and more than 64 MB of text. Send that as a file.',
    '64 MB of text in a form',
  );

class Spool {
  #file;

  /**
   * Throws ContentTooLarge. The caller has to close the result.
   * @param {AsyncIterable<Uint8Array>} chunks
   */
  static async of(chunks) {
    const path = join(tmpdir(), `pg-idempotency-${randomUUID()}`);
    const file = await open(path, 'wx+', 0o600);
    try {
      await unlink(path); // so not even a crash leaves it behind
      let size = 0;
      for await (const chunk of chunks) {
        size += chunk.length;
        if (size > FILE_MAX) throw tooLong();
        await file.appendFile(chunk);
      }
      return new Spool(file);
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /** @param {import('node:fs/promises').FileHandle} file */
  constructor(file) {
    this.#file = file;
  }

  /** Each call reads it from the start. */
  async *chunks() {
    let position = 0;
    for (;;) {
      const buffer = Buffer.alloc(CHUNK_SIZE);
      const { bytesRead } = await this.#file.read({ buffer, position });
      if (bytesRead === 0) return;
      position += bytesRead;
      yield buffer.subarray(0, bytesRead);
    }
  }

  close() {
    return this.#file.close();
  }
}

/**
 * @param {Buffer | Spool} body
 * @returns {AsyncGenerator<Buffer>}
 */
async function* chunksOf(body) {
  if (body instanceof Spool) {
    yield* body.chunks();
    return;
  }
  for (let start = 0; start < body.length; start += CHUNK_SIZE)
    yield body.subarray(start, start + CHUNK_SIZE);
}

exports.CHUNK_SIZE = CHUNK_SIZE;
exports.ContentTooLarge = ContentTooLarge;
exports.FILE_MAX = FILE_MAX;
exports.Spool = Spool;
exports.chunksOf = chunksOf;
exports.tooLong = tooLong;
exports.tooMuchText = tooMuchText;
