// The conformance service on Express. protocol.sh starts it.
import { once } from 'node:events';
import multer from 'multer';
import {
  groupHeaders,
  prepareEarly,
  routesWith,
  runBeforeSteps,
  runScript,
} from '../common/protocol_handler.mjs';

const { default: express } = await import(process.env.EXPRESS ?? 'express');
const app = express().set('env', 'test'); // it logs no errors then
app.use(
  express.json({ strict: false }),
  express.urlencoded({ extended: true }),
  multer().any(),
  express.raw({ type: (req) => !req.is('multipart/form-data') }),
);
app.use((req, res, next) => {
  prepareEarly(req.headers.prepare, res).then((early) => {
    res.locals.early = early;
    next();
  }, next);
});

for (const route of routesWith((req) => req.headers.user)) {
  const respond = async (req, res) => {
    const request = {
      script: req.headers.script,
      own: req.idempotency,
      json: () => req.body,
      responded: once(res, 'close'),
      early: res.locals.early,
    };
    const { status, headers, body } = await runScript(route, request);
    res.writeHead(status, groupHeaders(headers)).end(body);
  };
  const inSteps = route.inSteps(respond);
  const respondInSteps = async (req, res, next) => {
    await runBeforeSteps(route, req.headers.script);
    await inSteps(req, res, next);
  };
  app.post(route.path, route.idempotent(route.hasSteps ? respondInSteps : respond));
}

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
