'use strict';
// The adapter for tools of MCP servers. It treats a tool call as a request whose key is derived
// from the id of the agent's run, the name of the tool and its arguments.
const { NIL, derivedKey } = require('../base/key.js');
const { argumentsSentWith, fitsOutputSchema, recordArguments } = require('./mcp.js');
const { webWrapper } = require('./web.js');

/** @typedef {import('../exchange/exchange.js').Shared} Shared */
/** @typedef {{ name: string, run: string, extra: any }} Call */

const REPLAY_NOTE =
  'This is the result of an earlier call with the same arguments. The tool has not run again, ' +
  'and the state may have changed since then.';
const NOT_STORED = 500;

/**
 * Returns JSON with the members of each object sorted, because a language model can write the same
 * arguments in any order. Stored keys are derived from this text, so it must not change.
 * @param {unknown} value
 */
function sortedJson(value) {
  return JSON.stringify(value, (name, member) => {
    const isObject = typeof member === 'object' && member !== null && !Array.isArray(member);
    if (!isObject) return member;
    const names = Object.keys(member).sort();
    return Object.fromEntries(names.map((one) => [one, member[one]]));
  });
}

/**
 * @param {Call} call
 * @param {unknown} input
 */
function requestFor({ name, run, extra }, input) {
  // Set the UUID's version digit to 7, because every key_format accepts a UUIDv7. The replacement
  // '$17' is group 1, followed by the digit 7.
  const key = derivedKey(NIL, run, sortedJson([name, input])).replace(/^(.{14})./, '$17');
  const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key };
  const init = { method: 'POST', headers, body: sortedJson(input), signal: extra.signal };
  return Object.assign(new Request('http://tool', init), { name, extra });
}

/**
 * Whether this call has another key in format 2. That format uses the arguments after the schema
 * has parsed them, whereas we use them as the agent sent them.
 * @param {unknown} sent
 * @param {unknown} parsed
 */
function hadOtherKey(sent, parsed) {
  try {
    return sortedJson(sent) !== sortedJson(parsed);
  } catch {
    // The arguments cannot be written as JSON. Format 2 has no key for such a call.
    return false;
  }
}

/** @param {Response} response */
const isReplay = (response) => response.headers.has('idempotent-replay');

/**
 * Whether an earlier call has a result, even if we lack the secret to read it.
 * @param {Response} response
 */
async function hasEarlierResult(response) {
  if (isReplay(response)) return true;
  /** @type {any} */
  const problem = response.status === 409 && (await response.clone().json());
  return problem?.reason === 'other_secret';
}

/** @param {Response} response */
async function resultOf(response) {
  /** @type {any} */
  const result = await response.json();
  if (response.headers.get('content-type') === 'application/problem+json') {
    if (!response.headers.has('retry-after')) throw new Error(result.detail);
    const reason =
      response.status === 409 ? 'The first call is still running' : 'The server is busy';
    throw new Error(`${reason}. Call the tool again with the same arguments.`);
  }
  if (!isReplay(response)) return result;
  // The language model cannot see the header Idempotent-Replay, so a note tells it of the replay.
  return { ...result, content: [...(result.content ?? []), { type: 'text', text: REPLAY_NOTE }] };
}

/**
 * Returns a function that runs a tool call, or replays the result of an identical earlier call.
 * @param {Shared} shared
 * @returns {(call: Call, parsed: unknown, handler: (request: Request) => Promise<Response>) =>
 *   Promise<Response>}
 */
function runnerOf(shared) {
  const nothing = () => undefined;
  /** @type {Shared['options']} */
  const options = {
    ...shared.options,
    action: ({ name }) => name,
    correlationId: nothing,
    guest: nothing,
    header: 'idempotency-key',
    location: nothing,
    principal: ({ extra }) => shared.options.principal(extra),
    tenant: ({ extra }) => shared.options.tenant(extra),
  };
  // Rules are matched by path, and a tool has no path.
  const withoutRules = { ...shared, rulesFor: () => ({}) };
  const keyed = webWrapper({ ...withoutRules, options });
  const keyedInSilence = webWrapper({ ...withoutRules, options: { ...options, onEvent: nothing } });
  const lookUp = keyedInSilence(() => new Response(null, { status: NOT_STORED }));
  return async (call, parsed, handler) => {
    const sent = argumentsSentWith(call.extra) ?? parsed;
    const older = hadOtherKey(sent, parsed) && (await lookUp(requestFor(call, parsed)));
    if (older && (await hasEarlierResult(older))) return older;
    return keyed(handler)(requestFor(call, sent));
  };
}

/**
 * Builds idempotentTool(), which registers MCP tools that replay their result for a repeated call.
 * @param {Shared} shared
 * @returns {(server: any) => (name: string, config: unknown, callback: (...args: any[]) => any) =>
 *   unknown}
 */
function toolWrapper(shared) {
  const runOnce = runnerOf(shared);
  return (server) => (name, config, callback) => {
    const tool = server.registerTool(name, config, async (/** @type {any[]} */ ...args) => {
      const extra = args.at(-1);
      const run = String(shared.options.run(extra) ?? '');
      if (!run) {
        throw new Error(
          `pg-idempotency: ${name} was called without the id of a run. ` +
            'Send _meta.run, or set the option run.',
        );
      }
      const handler = async (/** @type {Request} */ { idempotency }) => {
        extra.idempotency = idempotency;
        const result = await callback(...args);
        const isSuccess = !result.isError && (await fitsOutputSchema(tool ?? {}, result));
        return Response.json(result, { status: isSuccess ? 200 : NOT_STORED });
      };
      return resultOf(await runOnce({ name, run, extra }, args.length > 1 ? args[0] : {}, handler));
    });
    recordArguments(server);
    return tool;
  };
}

module.exports = { toolWrapper };
