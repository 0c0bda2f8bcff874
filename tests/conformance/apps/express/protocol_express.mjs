// The conformance service on Express. ../run.sh starts it.
import multer from 'multer';
import { credentials, expectsFailovers, routesWith } from '../common/protocol_handler.mjs';
import { addNativeRoutes } from './native_express.mjs';
import { beforePackage, handlerOf } from './scripted.mjs';

const version = process.env.SERVICE === 'express_4' ? 'express-4' : 'express';
const { default: express } = await import(version);
const app = express().set('env', 'test'); // it logs no errors then
const parsers = express
  .Router()
  .use(
    (req, res, next) => (req.path.startsWith('/any/') ? next('router') : next()),
    express.json({ strict: false }),
    express.urlencoded({ extended: true }),
    multer().any(),
    express.raw({ type: (req) => !req.is('multipart/form-data') }),
  );
app.use(parsers, beforePackage);
for (const route of routesWith((req) => req.headers.user))
  app.post(route.path, route.idempotent(handlerOf(route)));
addNativeRoutes(app, express.Router());
if (expectsFailovers) {
  app.post('/password', (req, res) => {
    credentials.password = req.get('Password');
    res.sendStatus(204);
  });
}

const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
