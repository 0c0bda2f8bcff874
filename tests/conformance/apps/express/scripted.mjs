// The handler and the middleware that the services on Express and NestJS share.
import { once } from 'node:events';
import { groupHeaders, prepareEarly, runScript, withSteps } from '../common/protocol_handler.mjs';

/** @type {import('express').RequestHandler} */
export function beforePackage(req, res, next) {
  if (req.get('Correlation-Id')) res.set('Correlation-Id', req.get('Correlation-Id'));
  prepareEarly(req.headers.prepare, res).then((early) => {
    res.locals.early = early;
    next();
  }, next);
}

/**
 * @param {Parameters<typeof runScript>[0]} route
 * @param {object} [thrown] makes the exceptions with which a handler of the framework responds
 */
export function handlerOf(route, thrown) {
  return withSteps(route, async (req, res) => {
    const { status, headers, body } = await runScript(route, {
      script: req.headers.script,
      own: req.idempotency,
      json: () => req.body,
      responded: once(res, 'close'),
      early: res.locals.early,
      thrown,
    });
    res.writeHead(status, groupHeaders(headers)).end(body);
  });
}
