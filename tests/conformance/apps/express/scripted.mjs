// The handler and the middleware that the services on Express and NestJS share.
import { once } from 'node:events';
import {
  beginOuter,
  groupHeaders,
  prepareEarly,
  runScript,
  signInLate,
  watchClient,
  withSteps,
} from '../common/protocol_handler.mjs';

/** A middleware for sessions adds its headers in this way. */
function addTokenAtTheEnd(token, res) {
  const { writeHead } = res;
  res.writeHead = (...args) => writeHead.apply(res.set('Token', token), args);
}

/** Ends the transaction of a middleware when the response comes, and before the client gets it. */
function endBeforeResponse(outer, res) {
  const { end } = res;
  res.end = (...args) => {
    outer.end().then((hasFailed) => {
      if (!hasFailed) return end.apply(res, args);
      res.statusCode = 500;
      res.removeHeader('Content-Length');
      return end.call(res);
    });
    return res;
  };
}

async function prepare(req, res) {
  const outer = await beginOuter(req.headers.outer);
  if (outer) endBeforeResponse(outer, res);
  res.locals.early = outer?.pool ?? (await prepareEarly(req.headers.prepare, res));
}

/** @type {import('express').RequestHandler} */
export function beforePackage(req, res, next) {
  if (req.get('Correlation-Id')) res.set('Correlation-Id', req.get('Correlation-Id'));
  if (req.get('Response-Type')) res.set('Content-Type', req.get('Response-Type'));
  if (req.get('Token')) addTokenAtTheEnd(req.get('Token'), res);
  prepare(req, res).then(() => next(), next);
}

/**
 * @param {Parameters<typeof runScript>[0]} route
 * @param {object} [thrown] makes the exceptions with which a handler of the framework responds
 */
export function handlerOf(route, thrown) {
  return withSteps(route, async (req, res) => {
    signInLate(req);
    const { status, headers, body } = await runScript(route, {
      script: req.headers.script,
      own: req.idempotency,
      json: () => req.body,
      responded: once(res, 'close'),
      checkClient: watchClient(req, res),
      early: res.locals.early,
      thrown,
    });
    res.writeHead(status, groupHeaders(headers)).end(body);
  });
}
