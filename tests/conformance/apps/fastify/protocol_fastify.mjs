// The conformance service on Fastify. ../run.sh starts it.
import { once } from 'node:events';
import { parse } from 'node:querystring';
import multipart from '@fastify/multipart';
import Fastify from 'fastify';
import {
  beginOuter,
  groupHeaders,
  prepareEarly,
  routesWith,
  runScript,
  signInLate,
  watchClient,
  withSteps,
} from '../common/protocol_handler.mjs';
import { nativeRoutes } from './native_fastify.mjs';

const FORM = 'application/x-www-form-urlencoded';

const app = Fastify();
app.addContentTypeParser(FORM, { parseAs: 'string' }, async (request, text) => parse(text));
app.addContentTypeParser('*', { parseAs: 'buffer' }, async (request, bytes) => bytes);
await app.register(multipart, { attachFieldsToBody: true, limits: { fileSize: 2 ** 23 } });
app.addHook('preHandler', async (request, reply) => {
  request.outer = await beginOuter(request.headers.outer);
  request.early = request.outer?.pool ?? (await prepareEarly(request.headers.prepare, reply.raw));
});

/** This hook follows that of the package, so it gets the response from the package. */
async function endOuter(request, reply, payload) {
  if (!(await request.outer?.end())) return payload;
  reply.code(500).removeHeader('Content-Length');
  return '';
}

for (const route of routesWith((request) => request.headers.user)) {
  const respond = async (request, reply) => {
    signInLate(request);
    // Without a key, Fastify also fires this signal when it has read the body.
    const signal = request.headers['idempotency-key'] ? request.signal : undefined;
    const given = {
      script: request.headers.script,
      own: request.idempotency,
      json: () => request.body,
      responded: once(reply.raw, 'close'),
      checkClient: watchClient(request.raw, reply.raw, signal),
      early: request.early,
    };
    const { status, headers, body } = await runScript(route, given);
    return reply
      .code(status)
      .headers(groupHeaders(headers))
      .send(body.length > 0 ? body : undefined);
  };
  // Each route has other options, so it gets a scope of its own.
  await app.register(async (scope) => {
    if (route.path.startsWith('/any/')) {
      scope.removeAllContentTypeParsers();
      scope.addContentTypeParser('*', { parseAs: 'buffer' }, async (request, bytes) => bytes);
    }
    await scope.register(route.fastify);
    if (route.name === 'own') scope.addHook('onSend', endOuter);
    scope.post(route.path, withSteps(route, respond));
  });
}
await app.register(nativeRoutes);

console.log(`listening on ${await app.listen({ host: '127.0.0.1', port: 0 })}`);
