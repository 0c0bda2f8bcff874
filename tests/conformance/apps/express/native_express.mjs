// The native handlers of the service on Express, with Drizzle, and the form for ../../forms.sh.
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { pgSchema, text } from 'drizzle-orm/pg-core';
import pg from 'pg';
import { idempotency, idempotencyField } from 'pg-idempotency';
import { PAGE, RULES, csvFile, isRefusal, lines, work } from '../common/native_handler.mjs';

const { pool, idempotent } = idempotency(new pg.Pool(), {
  principal: (req) => req.headers.user ?? 'browser',
  atomic: true,
  routes: RULES,
});
const tableOf = (name) => pgSchema('conformance').table(name, { name: text() });
/** @returns {import('../common/native_handler.mjs').Orm} */
const ormOf = (db) => ({
  insert: (table, name) => db.insert(tableOf(table)).values({ name }),
  query: async (statement) => (await db.execute(sql.raw(statement))).rows,
  transaction: (inner) => db.transaction((transaction) => inner(ormOf(transaction))),
});
const orm = ormOf(drizzle(pool));

const RESPONSES = {
  json: (res) => res.status(201).json({ name: 'order' }),
  text: (res) => res.sendStatus(200),
  html: (res) => res.send(PAGE),
  redirect: (res) => res.redirect(303, '/thanks'),
  empty: (res) => res.end(),
  file: (res) => res.download(csvFile()),
  stream: (res) => lines().pipe(res.type('text')),
  missing: () => Promise.reject(Object.assign(new Error('missing'), { status: 404 })),
};

async function respond(req, res) {
  if (req.params.kind === 'known') res.type('text').send('known');
  if (res.headersSent) return;
  await work(orm, req.params.kind, {
    own: req.idempotency,
    statement: req.headers.statement,
    json: () => req.body,
    file: () => req.files[0].buffer,
  });
  await (RESPONSES[req.params.kind] ?? RESPONSES.json)(res);
}

/**
 * @param {import('express').Express} app
 * @param {import('express').Router} router an empty one, of the same version of Express
 */
export function addNativeRoutes(app, router) {
  // Express 4 does not pass on the errors of async handlers.
  for (const path of ['/native/:kind', '/native/own/:kind'])
    router.all(path, (req, res, next) => respond(req, res).catch(next));
  router.post('/form', async (req, res) => {
    await orm.insert('effects', req.body.sku);
    res.redirect(303, '/thanks');
  });
  router.get('/thanks', (req, res) => res.send('Thank you.'));
  // FORM has the manual's code for GET /form.
  new Function('app', 'idempotencyField', process.env.FORM ?? '')(app, idempotencyField);

  app.use(idempotent(router));
  app.use((error, req, res, next) =>
    isRefusal(error) ? res.status(409).json({ code: 'refused' }) : next(error),
  );
}
