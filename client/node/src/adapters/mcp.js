'use strict';
// Uses the parts of the Model Context Protocol's SDK that we need beyond registerTool(). No other
// file uses the SDK's private names.

/**
 * The arguments of each tool call as the agent sent them. The key is the object "extra", which the
 * SDK passes to the tool's callback as its last argument.
 * @type {WeakMap<object, unknown>}
 */
const sentArguments = new WeakMap();
/** @type {WeakSet<object>} */
const recorders = new WeakSet();

/**
 * Records the arguments of each tool call before the SDK parses them, because a tool's callback
 * gets them only after its schema has applied defaults and transforms. If a version of the SDK
 * keeps its request handlers elsewhere, nothing is recorded.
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
 * Whether a tool's result fits its outputSchema. The SDK checks the schema too, but only after we
 * have committed.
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
