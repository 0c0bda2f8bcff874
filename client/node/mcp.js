'use strict';
// The parts of the SDK of the Model Context Protocol that we need beyond registerTool(). No other
// file uses its private names.

/** @type {WeakMap<object, unknown>} For the last argument of a callback, the arguments as sent. */
const sentArguments = new WeakMap();
/** @type {WeakSet<object>} */
const recorders = new WeakSet();

/**
 * The SDK gives a tool only what its schema has made of the arguments, so this records them before.
 * If a version of the SDK keeps its handlers elsewhere, nothing is recorded.
 * @param {any} server an McpServer that has a tool
 */
function recordArguments(server) {
  const handlers = server.server?._requestHandlers;
  const handler = handlers?.get?.('tools/call');
  if (!handler || recorders.has(handler)) return;
  /** @type {(request: any, extra: object) => unknown} */
  const recorder = (request, extra) => {
    sentArguments.set(extra, structuredClone(request.params?.arguments ?? {}));
    return handler(request, extra);
  };
  recorders.add(recorder);
  handlers.set('tools/call', recorder);
}

/** @param {object} extra */
const argumentsSentWith = (extra) => sentArguments.get(extra);

/**
 * The SDK checks this too, but only after our commit.
 * @param {any} tool that registerTool() has returned
 * @param {any} result
 */
async function fitsOutputSchema({ outputSchema }, { structuredContent }) {
  if (!outputSchema) return true;
  if (!structuredContent) return false;
  if (outputSchema.safeParseAsync)
    return (await outputSchema.safeParseAsync(structuredContent)).success;
  return !(await outputSchema['~standard']?.validate(structuredContent))?.issues;
}

module.exports = { argumentsSentWith, fitsOutputSchema, recordArguments };
