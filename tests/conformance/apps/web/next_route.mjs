// The only route of the service on Next.js. It takes all paths.
import { once } from 'node:events';
import { notFound } from 'next/navigation';
import {
  beginOuter,
  prepareEarly,
  routesWith,
  runScript,
  signInLate,
  withSteps,
} from '../common/protocol_handler.mjs';
import { native, respondNatively } from './native_web.mjs';

const scriptOf = (request) => request.headers.get('script');
// redirect() of Next.js has the status 303 only in a server action, so this makes its
// error by hand.
const thrown = {
  redirect: (location) =>
    Object.assign(new Error('NEXT_REDIRECT'), { digest: `NEXT_REDIRECT;replace;${location};303;` }),
};
const handlers = new Map();
for (const route of routesWith((request) => request.headers.get('user'))) {
  const respond = async (request, { early, responded }) => {
    signInLate(request);
    const { status, headers, body } = await runScript(route, {
      script: scriptOf(request),
      own: request.idempotency,
      json: () => request.json(),
      checkClient: () => request.signal.throwIfAborted(),
      responded,
      early,
      thrown,
    });
    return new Response(body.length > 0 ? body : null, { status, headers });
  };
  handlers.set(route.name, route.keyed(withSteps(route, respond, scriptOf)));
}
const nativeHandler = native.keyed((request, kind) => respondNatively(kind, request, notFound));

/**
 * @param {Request} request
 * @param {{ params: Promise<{ path: string[] }> }} context
 */
async function handle(request, { params }) {
  const { path } = await params;
  if (path[0] === 'native') return nativeHandler(request, path.at(-1));
  const response = globalThis.responses.get(request.headers.get('response-id'));
  const outer = await beginOuter(request.headers.get('outer'));
  const early = outer?.pool ?? (await prepareEarly(request.headers.get('prepare'), response));
  const responded = once(response, 'close');
  const given = await handlers.get(path.join('/'))(request, { early, responded });
  return (await outer?.end()) ? new Response(null, { status: 500 }) : given;
}

export { handle as GET, handle as POST, handle as PUT, handle as DELETE };
