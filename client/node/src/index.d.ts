// The public types of pg-idempotency. The package handles the Idempotency-Key header in Express,
// Fastify, NestJS, Next.js, Hono, Koa and others. It also protects the tools of AI agents.

/**
 * Protects the handlers of an application that already has a pool of database connections:
 * app.use(protect(pool, options)). Pass your pg.Pool or Knex instance, which your code goes on
 * using. Requests without a key are left alone. Unless you set the option atomic: true, you can
 * pass an array of pools, and the keys are then stored in the database of the first pool.
 *
 * We see writes only on these pools. A write through another driver, or through a batcher that
 * several requests share, needs markEffect(). A shared queue or client calls back without the
 * request's context, so bind such callbacks: queue.add(AsyncResource.bind(task)).
 *
 * After a failover, our own statements time out after the pool's query_timeout (at least a second),
 * plus any wait for a concurrent duplicate. Without query_timeout they get a minute, and commits
 * have no limit. As always with pg, the loss of a client that you have borrowed ends the process,
 * unless you listen for its event "error". To survive the loss of any client:
 *
 *   pool.on('connect', (client) => client.on('error', () => {}))
 *
 * The package patches these objects, but no globals or prototypes:
 * - To see statements: the pool's connect() and query(), each client's query(), and Knex's
 *   acquireConnection() and releaseConnection().
 * - To capture responses: the response's output methods, Fastify's reply.send(), and Koa's
 *   ctx.body, which is read-only during a replay. A short stream is sent in one piece, and setting
 *   a header after the response is ignored instead of throwing.
 * - To let a handler finish after its client has gone: the request's signal, and the socket's
 *   emit(), destroy() and properties such as destroyed. Your code learns of the disconnect only
 *   after it has responded.
 * - In idempotentRoutes(): the application's handle(), and the handler lists of its routes.
 *
 * The package also listens for the requests of your HTTP server, to log writes with a key that
 * never reach an adapter. That warning can miss these cases:
 * - No request has reached an adapter yet, unless you use Fastify or idempotentRoutes().
 * - Middleware responds with a 301 or 302, which we take for a redirect to the login. We assume the
 *   same for every 301 or 302 in Koa, Hono and NestJS, and outside of the Fastify plugin's scope,
 *   because we cannot see the route there.
 * - A handler of Next.js, SvelteKit or React Router lacks keyed().
 * - The option routes is a function, and the route belongs to Koa or Hono, or is outside of the
 *   Fastify plugin's scope.
 */
export function protect(
  pool: object | readonly object[],
  options: Options,
): Wrappers['middleware'] & Wrappers;

/**
 * Like protect(), but it returns a new pool, for an ORM that hides its own. Pass a pg.Pool.
 *
 * Connection settings then come from your pg.Pool, which stays open when you close the ORM. Give
 * the new pool to the ORM like this:
 *
 *   Drizzle      drizzle(pool)
 *   Kysely       new Kysely({ dialect: new PostgresDialect({ pool }) })
 *   TypeORM      new DataSource({ ...options, ...typeOrmOptions(pool) })
 *   Knex         connectKnex(knex({ client: 'pg' }), pool)
 *   Sequelize 6  connectSequelize(new Sequelize({ dialect: 'postgres' }), pool)
 *   MikroORM     MikroORM.init(mikroOrmOptions(pool, options))
 *   Prisma 7     connectPrisma(new PrismaClient({ adapter: new PrismaPg(pool) }), pool)
 *   Prisma 8     postgres({ contract, pg: pool })
 *
 * The functions for ORMs throw if the ORM's connection settings ask for TLS, and the pool's do not.
 * They also throw if the ORM has a stricter isolation level than the pool. Move that level to the
 * pool, or to the role with ALTER ROLE if PgBouncer drops options:
 *
 *   new pg.Pool({ options: '-c default_transaction_isolation=serializable' })
 */
export function idempotency<Pool extends object>(
  pool: Pool,
  options: Options,
): Wrappers & {
  /** Use this pool in your handlers and your ORM. */
  pool: Pool;
};

/**
 * Returns request.idempotency of the request that is being handled, for code that has no request
 * object, such as a listener of an event bus. Returns undefined outside of a protected write
 * request.
 */
export function current(): Idempotency | undefined;

/**
 * The adapters that protect() and idempotency() return. Each one makes the handlers of a framework
 * honour the Idempotency-Key header.
 */
export interface Wrappers {
  /**
   * A middleware for Express or node:http that protects everything after it, such as a GraphQL
   * server.
   *
   * Retries are compared by req.body, so register body parsers first. If middleware changes the
   * body, keep the original bytes in req.rawBody. Streaming parsers, such as skipper and
   * graphql-upload, go after this middleware. If an earlier parser removes a file from an upload,
   * retries are compared without that file. The log says so, but it relies on Content-Length, so it
   * can miss a file of a few kilobytes, or any file without that header.
   *
   * Other frameworks on node:http, such as AdonisJS, do not expose the parsed body. Copy its fields
   * to req.body first, and list uploads in req.files as [{ fieldname, originalname, path }].
   *
   * On AWS Lambda, Express, Koa and Fastify work unchanged behind the usual adapters, such as
   * serverless-http. But onCommit() hooks may never finish, because Lambda freezes the process
   * after the response.
   */
  middleware(request: any, response: any, next: (error?: any) => void): void;
  /** Wraps a handler or a router of Express: app.use('/api/v1', idempotent(api)). */
  idempotent(
    handler: (request: any, response: any, next: (error?: any) => void) => unknown,
  ): (request: any, response: any, next: (error?: any) => void) => void;
  /** Wraps only the last handler of a list. The middleware before it also runs for a replay. */
  idempotent<Handlers extends readonly unknown[]>(handlers: Handlers): Handlers;
  /**
   * With claimEarly: false, the log does not warn of the handlers before the last one. Any other
   * value throws. If several calls cover a route, the first one decides.
   */
  idempotentRoutes<Router>(router: Router, options: { claimEarly?: false }): Router;
  /**
   * Wraps the last handler of each route that an Express application or router has at the time of
   * this call. Use it if your routes have their own middleware for authentication. It covers nested
   * routers, but not mounted applications, nor routes that a middleware serves. If such an
   * uncovered route gets a key, the log names the route. The log also names a route that has
   * earlier handlers, because those run again for a retry.
   *
   * Each mounted application needs a call of its own. Wrap a handler that a middleware dispatches
   * with idempotent(), as here for express-openapi-validator:
   *
   *   const resolver = (...args) => idempotent(validator.resolvers.defaultResolver(...args));
   *   app.use(validator.middleware({ ...options, operationHandlers: { basePath, resolver } }));
   */
  idempotentRoutes<Router>(router: Router): Router;
  /**
   * Wraps a handler that gets a Request and returns a Response: export const POST = keyed(...). The
   * handler's first argument can also be an object that contains the Request, as in Hono, SvelteKit
   * and Remix. Do not wrap a form action that returns data.
   *
   * With a key, a body of more than 64 MB moves to a temporary file. request.body reads that file,
   * but fetch(request) sees only the consumed original. So forward request.body, not the request.
   *
   * With a key, a client's disconnect does not fire request.signal until the handler has responded.
   * The signal also fires if the handler streams its response and we give up waiting for the end.
   *
   * The status has to be from 200 to 599, so exclude WebSocket upgrades. We cannot store an error
   * response that the handler throws, because the framework builds it later. If the handler has
   * committed a write, retries learn only that status.
   *
   * React Router 7 needs future.v8_middleware. Its client appends .data to the path of a form, so
   * list both paths in the option routes. SvelteKit 2 sends a 200 for fail() with use:enhance, and
   * for an exception in a remote function, so earlier writes commit and the error is replayed.
   */
  keyed<Handler extends (...args: any[]) => unknown>(handler: Handler): Handler;
  /**
   * Returns a replacement for registerTool() of an MCP server. If an agent calls a tool again in
   * the same run with the same arguments, the tool does not run again. The agent gets the first
   * result, with a note that it is an old one. Arguments are compared as the agent sent them,
   * before your schema applies defaults and transforms. A result that has isError, or does not fit
   * outputSchema, is a failure. With the option atomic: true it rolls back, and the next call runs
   * the tool again. With own commits, that call is refused if the tool has written. The last
   * argument of the tool's callback has the member idempotency. Rules per route do not apply.
   */
  idempotentTool<Register>(server: { registerTool: Register }): Register;
  /**
   * Wraps a handler that calls other services. It runs in steps, see request.idempotency.step(),
   * and holds no connection between them. If another adapter of this package runs first, such as
   * app.use(protection), the route needs the rule atomic: true, and middleware between that adapter
   * and inSteps() must not write or lock a row.
   *
   * client/examples/recipes/charge_card.mjs in our repository is a complete service.
   */
  inSteps<Handler extends (...args: any[]) => unknown>(handler: Handler): Handler;
  /**
   * A plugin for Fastify. It works for the routes that you add after it.
   *
   * Hooks for onSend that you add after the plugin run after the commit, and also for replays. They
   * get a copy of the payload, in which a web stream has become a Node stream. If an earlier onSend
   * hook puts the body into an envelope, it does so again for a replay. The client still gets the
   * stored body, but a later hook that signs the payload sees two envelopes.
   *
   * With a key, inject() gets a 415 if no parser has read the body, and an exception after
   * reply.hijack() causes a 500. In one transaction, the response bypasses functions that you have
   * put around reply.raw.end.
   *
   * In NestJS, guards run after this plugin and are skipped for replays, so principal() has to
   * authenticate the request itself.
   */
  fastify(instance: any): Promise<void>;
  /**
   * A middleware for Hono that protects everything after it: app.use(hono). Option functions such
   * as principal() get the Request and Hono's context, and handlers find c.req.raw.idempotency.
   *
   * The status has to be from 200 to 599, so exclude WebSocket upgrades.
   */
  hono(context: any, next: () => Promise<void>): Promise<void>;
  /**
   * A middleware for Koa that protects everything after it: app.use(koa). Option functions such as
   * principal() get Koa's context in place of a request, and handlers find ctx.idempotency.
   *
   * If each route has its own middleware for authentication, replace that with the following, so
   * that ours runs once the user is known. In Strapi, do this to strapi.get('auth').authenticate in
   * register().
   *
   *   (ctx, next) => authenticate(ctx, () => koa(ctx, next))
   *
   * We also store what earlier middleware does to the body after `await next()`, such as
   * compression. For a replay, that middleware finds the stored body in ctx.body, decompressed, and
   * parsed if it is JSON. In one transaction, earlier middleware resumes before the commit, so it
   * must not wait for the handler's rows.
   */
  koa(context: any, next: () => Promise<unknown>): Promise<unknown>;
  /**
   * An interceptor for NestJS on Express: app.useGlobalInterceptors(interceptor).
   *
   * Guards run before it, so principal() can read request.user. For GraphQL, use the middleware
   * instead.
   */
  interceptor: { intercept(context: any, next: any): Promise<any> };
  /**
   * For a graceful shutdown: resolves when the running handlers have responded and their keys are
   * closed, also if their clients have gone. Call it after server.close(), and before pool.end().
   *
   * If the pool has a query_timeout and the key table is locked, we go on storing a response in the
   * background, so ending the pool without drain() can lose that response.
   */
  drain(): Promise<void>;
}

/**
 * Installs or updates the functions and tables. It uses the extension if PostgreSQL has it and the
 * role may install it, and otherwise the same functions in PL/pgSQL. You can call it any number of
 * times. If you pass a client with an open transaction, the installation is part of that
 * transaction. Otherwise it runs in a transaction of its own.
 *
 * It reads schema.sql, which bundlers omit, so a bundled application needs this command instead:
 * npx pg-idempotency install
 */
export function install(
  poolOrClient: { query(text: string): Promise<unknown> },
  options?: {
    /** The schema of a new installation. The default is 'idempotency'. */
    schema?: string;
  },
): Promise<void>;

/**
 * Lets Knex use the pool that idempotency() has returned, and returns Knex. Its searchPath and
 * pool.afterCreate then apply to all connections of that pool. If the pool has no
 * connectionTimeoutMillis, it gets the time for which Knex would wait for a connection.
 *
 * Throws if Knex's connection settings have a stricter isolation level than those of the pool. If a
 * function gives these settings, the pool refuses to connect instead.
 *
 * Like Knex itself, this listens for errors on each client of the pool. The loss of a client is
 * then logged, and does not end the process. If a client holds a session lock, handle its loss
 * yourself, or two processes can act as the lock's holder:
 *
 *   client.on('error', () => process.exit(1))
 */
export function connectKnex<Knex extends { client: unknown }>(knex: Knex, pool: object): Knex;

/**
 * Lets Sequelize 6 use the pool that idempotency() has returned, and returns Sequelize. Its
 * timezone and its hook afterConnect then apply to all connections of that pool. If the pool has no
 * connectionTimeoutMillis, it gets the value of Sequelize's option pool.acquire.
 *
 * Throws if dialectOptions have a stricter isolation level than the settings of the pool.
 *
 * It listens for errors on each client of the pool, so see connectKnex() if a client holds a
 * session lock.
 */
export function connectSequelize<Sequelize extends { connectionManager: unknown }>(
  sequelize: Sequelize,
  pool: object,
): Sequelize;

/**
 * Add these to the options of a DataSource, so that TypeORM uses the pool of idempotency(). If its
 * connection settings have a stricter isolation level than those of the pool, initialize() fails.
 */
export function typeOrmOptions(pool: object): { driver: object };

/**
 * Returns your options for MikroORM 7.1 or later with two additions: MikroORM uses the pool of
 * idempotency(), and its schema tools ignore the schema idempotency. If you installed into another
 * schema, add that schema to schemaGenerator.ignoreSchema.
 *
 * If driverOptions have a stricter isolation level than the pool, MikroORM fails to connect.
 *
 * MikroORM 6 takes these options too, and also needs this call:
 * connectKnex(orm.em.getConnection().getKnex(), pool)
 */
export function mikroOrmOptions<Own extends object = object>(
  pool: object,
  options?: Own,
): Own & { driverOptions: object; schemaGenerator: { ignoreSchema: string[] } };

/**
 * Keeps Prisma 7 from batching the reads of several requests into one query, and returns the Prisma
 * client. Pass the pool that Prisma's adapter uses: either the pool that you give to protect(),
 * before or after this call, or the pool that idempotency() returns. Prisma 8 does not need this
 * call.
 */
export function connectPrisma<Prisma extends object>(prisma: Prisma, pool: object): Prisma;

/** The options of protect() and idempotency(). The option routes overrides some for each route. */
export interface Options {
  /**
   * Returns the id of the user who sends the request. It must never change, as an email address
   * can, because a retry would then run again. If the id is missing or empty, the
   * Idempotency-Key has no effect. If such a request succeeds, principal() is called once more, so
   * that the log can warn you if authentication ran too late. With keyed(), the argument context is
   * the handler's first argument, such as Hono's context. For a tool, the argument request is the
   * last argument of the tool's callback.
   */
  principal(request: any, context?: any): Id | Promise<Id>;
  /**
   * The id of the user's tenant, if one user id can occur in several. It gets the same arguments as
   * principal(), and is called only if there is a user or a guest.
   *
   * The tenant is part of a key's principal, so keys that were stored before you added this option
   * are not found.
   */
  tenant?(request: any, context?: any): Id | Promise<Id>;
  /**
   * The secret id of a visitor, such as a session cookie or the token of a cart. It gets the same
   * arguments as principal(), and is called only if there is no user.
   *
   * PostgreSQL gets only a hash of this id. Signing in or out changes the principal, so a retry
   * with the new cookie does not find the stored response.
   */
  guest?(request: any, context?: any): Id | Promise<Id>;
  /**
   * Seals the stored responses and keys the fingerprints, so that the database reveals no token and
   * no password. The default is the environment variable IDEMPOTENCY_SECRET. Every process needs
   * the same, lasting value of at least 32 bytes, such as one from `openssl rand -hex 32`. To
   * rotate it, list several secrets with commas: the first seals new keys, and all continue
   * existing ones.
   *
   * Without a secret, the log gets an error at once, and each request with a key gets a 500 before
   * its handler. Nothing is thrown at the start, so a build needs no secret.
   */
  secret?: string;
  /** Another name for the header. Then Idempotency-Key is not read. */
  header?: string;
  /**
   * Rules by pattern, such as { 'POST /orders/:id': { keyRequired: true } }. All matching patterns
   * apply in their order. In a mounted application, a pattern matches the path with its prefix and
   * without it. A wrong pattern or rule throws at once. A function of the request can return the
   * rules instead.
   *
   * In a pattern, * matches one segment, as do :id, {id} and <int:id>. A final ** matches the path
   * before it and everything below. Matching ignores the query, case, percent-encoding and extra
   * slashes. Write the full path for an Express router, a list of mount paths, NestJS's global
   * prefix and keyed(). To begin with a single route, exclude all others:
   *
   *   { '/**': { exclude: true }, 'POST /orders': { exclude: false } }
   */
  routes?: Record<string, Rules> | RuleFunction;
  /** The default for routes that do not set the rule `atomic`. It is false unless you set it. */
  atomic?: boolean;
  /**
   * Which keys this service accepts: only a UUIDv7, any UUID, or any text of 1 to 255 visible
   * characters. The default is any text, unless the database has set key_format.
   */
  keyFormat?: 'uuidv7' | 'uuid' | 'text';
  /**
   * JSON with more names and values than this is hashed as bytes, so a retry has to send the same
   * bytes. The limits for long JSON, forms and uploads scale with it. A body above a limit gets a
   * 413 only if it has to be parsed: an upload, a form with idempotencyField(), or a body on a
   * route with ignoredFields. The default is 100,000. A body of which only the result of your
   * parser is left has that parser's limit instead.
   *
   * After decompression, the default allows 2.1 MiB of JSON or of text in a form, 10,000 fields and
   * 100,000 escapes in a URL-encoded form, and 136 KiB for the headers of an upload's parts. No
   * value allows more than 64 MiB of JSON or text. Each concurrent request can take memory in
   * proportion, so choose the lowest value that your clients need. Any body with a key is limited
   * to 2 GB, and a large one is buffered in a temporary file.
   */
  maxBodyValues?: number;
  /** The name of the operation in the table and in events. The default is the method and path. */
  action?(request: any): string;
  /**
   * The header Location of 201 responses, such as '/api/v1/orders/{resource_id}'. The id comes from
   * the member "id" of a JSON body of up to 1 MiB, and has to be a UUID.
   */
  location?(request: any): string | undefined;
  /**
   * Returns an id that links a request to your logs. The package's error responses contain this id.
   * The default is the header Correlation-Id.
   */
  correlationId?(request: any): string | undefined;
  /**
   * Whether a user's write request gets a 400 if it has no Idempotency-Key. A request that has the
   * header, but neither a user nor a guest, then gets a 401. The default is false.
   */
  keyRequired?: boolean;
  /**
   * Whether a new user gets a row in the table principals. The default is true. With false, unknown
   * users get a 401.
   */
  createPrincipals?: boolean;
  /** Has no effect, because a request without a key is always left alone. true throws. */
  transactionWithoutKey?: false;
  /**
   * For MCP tools: returns the id of the agent's run to which a call belongs. The argument extra is
   * the last argument of the tool's callback. The default is _meta.run, or else the session's id.
   */
  run?(extra: any): string | number | undefined;
  /**
   * The isolation level of the transactions in which this package runs handlers. The default is the
   * connection's level. It does not apply to routes with own commits, nor to requests without a
   * key. So it throws unless you also set the option atomic.
   */
  isolationLevel?: 'read committed' | 'repeatable read' | 'serializable';
  /**
   * Called for each event, for your metrics. By default, "failed" goes to console.error. An unknown
   * outcome and a missing grant always go there, because a person has to act.
   */
  onEvent?(event: Event): void;
}

/**
 * Returns the rules for a request. The function gets the same arguments as principal(), but runs
 * before principal(), and also for requests without a key.
 */
export type RuleFunction = (
  request: any,
  context?: any,
) => Rules | undefined | Promise<Rules | undefined>;

/** How one route is protected. The option routes assigns rules to paths, or computes them. */
export interface Rules {
  /**
   * With true, the key, the effect and the response commit in one transaction. With false, the
   * handler keeps its own commits, and no retry repeats a write that it has committed.
   *
   * With false:
   * - A success whose writes middleware commits later is sent at once, and stored after that
   *   commit. After a rollback, the retry runs.
   * - Outside a transaction, a cursor, COPY, CALL and a query with several statements count as a
   *   write, even if they only read.
   * - The package records the handler's first committed write in the key's row. If that needs a
   *   second connection and the pool is full for half a second, the package opens an extra
   *   connection outside of the pool.
   * - A stream reaches the client as it comes, and is stored when it ends. JSON is first held back
   *   for up to 10 seconds, and other types for 0.2 seconds, except server-sent events. A stream
   *   has 10 seconds to end after its client has gone. If it takes longer, or exceeds 64 MB, it is
   *   not stored, and retries get a 409 response_not_kept if the handler has written.
   * - A success does not wait for a transaction that the handler has begun, so it replays even if
   *   that transaction rolls back. Commit before you respond. A transaction that middleware begins
   *   only at the handler's first query counts as the handler's.
   * - If a success waits for the commit of earlier middleware, only a replay has the headers that
   *   we add. If that transaction never ends, the key stays claimed, as after a crash.
   * - A query with several statements counts as a write even on the tables in the setting
   *   bookkeeping_tables.
   *
   * With true, all clients of the request share one connection, so they see each other's
   * uncommitted rows, and parallel transactions run one after the other. Also:
   * - Nothing is sent before the commit, even after flushHeaders(). After that call, or in keyed(),
   *   a stream has 10 seconds to end.
   * - Queries and transactions that are open when you respond finish before the commit, and have 10
   *   seconds for that. Later queries wait for the commit, and fail if it fails.
   * - A client that earlier middleware has borrowed is outside of the transaction, and a burst of
   *   such requests can deadlock the pool. Keep own commits there.
   * - If no connection is free within connectionTimeoutMillis, the request gets a 503.
   * - A GraphQL response that reports a deadlock or a timeout keeps its 200, and is stored only if
   *   the request has also written.
   * - A timeout rolls the request back, and its later queries fail. We assume a timeout for any 408
   *   or 504, for a 5xx from a timer or from earlier middleware, and (except in NestJS) for an
   *   error with the status 503. So use 408 or 504 for your own timeouts. A timeout outside of
   *   keyed() does not stop the handler, so the retry gets a replay.
   * - If the client has gone and the handler runs no query for five minutes, we roll back.
   *
   * In one transaction, the following could leave other rows than they would without a key. So the
   * request gets a 500 and commits nothing, even if the handler catches the error, and the log
   * names the cause. Change the handler, or keep own commits, if it:
   * - Runs COMMIT AND CHAIN, PREPARE TRANSACTION, VACUUM, or a procedure that commits.
   * - Changes the isolation level. Use the option isolationLevel instead.
   * - Responds with a 3xx other than 301, 302 or 303 after a write or onCommit().
   * - Succeeds while a transaction stays open.
   * - Rolls back a transaction after writing outside of it while it was open, for example through
   *   the pool. <!-- refusal: node-write-beside-rollback -->
   * - Commits, or writes through the pool, while another of its transactions violates a deferred
   *   constraint. <!-- refusal: node-deferred-constraint -->
   * - Catches a failed statement after 50 writes outside of a transaction. Put that statement into
   *   a transaction. <!-- refusal: node-failure-after-many-writes -->
   * - Alternates between two open transactions, runs a query while its cursor is open, or uses a
   *   client that it has released during a transaction.
   * - Uses the pool or a second client for SET LOCAL during a transaction, or for a write during a
   *   read-only transaction.
   * - Catches a syntax error in a query with several statements that contains BEGIN or COMMIT.
   */
  atomic?: boolean;
  /**
   * Statuses from 400 to 599 that are not stored, so that the retry runs, such as [409]. With own
   * commits, [500] lets the retry run after an exception too, and it repeats the earlier writes.
   */
  temporaryStatuses?: readonly number[];
  /**
   * The names of the cookies that are stored with a response, and that a retry gets too. The log
   * warns once per route if a replay lacks a cookie of the handler, unless this list is empty.
   */
  replayCookies?: readonly string[];
  /**
   * The package leaves the request alone: no key, no transaction, and no call of principal(). A
   * handler of inSteps() still runs each step in a transaction, but no result is stored.
   */
  exclude?: boolean;
  /** Overrides the option keyRequired. */
  keyRequired?: boolean;
  /** The life of a key as an interval of PostgreSQL, such as '30 days'. */
  ttl?: string;
  /** As if the handler had called request.idempotency.oneTimeSecret(). */
  oneTimeSecret?: boolean;
  /** JSON Pointers to the fields that can differ in a retry, such as '/card/cipher'. */
  ignoredFields?: readonly string[];
  /** Has no effect: a handler or a step always runs at most once, and a conflict is a 503. */
  singleAttempt?: boolean;
}

/**
 * A hidden field for an HTML form, with a key of its own at each use. A double click then has one
 * effect. Do not escape it.
 *
 * The field takes precedence over the header, and works with Turbo and htmx. All submissions of one
 * rendered form derive the same key('charge'), so render a new field before a second payment.
 */
export function idempotencyField(): string;

/**
 * The HTML pages that a browser gets if a form with idempotencyField() is refused, by error code.
 */
export const formPages: Record<'idempotency_key_reuse' | 'request_in_progress', string>;

/**
 * The id of a user, a tenant or a guest. Without a tenant, a user id that is a UUID is used as it
 * is, and any other user id is converted as by idempotency_key('user', id) in SQL. An object needs
 * its own toString(), as an ObjectId has. false, null and undefined mean that there is no id.
 */
export type Id = string | number | bigint | IdObject | false | null | undefined;

/**
 * An id that is an object, such as an ObjectId. The type asks for toHexString(), because with
 * toString() TypeScript would accept any object, even a whole user record. If your id's class has
 * no toHexString(), return String(id).
 */
export type IdObject = { toHexString(): string };

/** One thing that happened to a request, as the option onEvent gets it for logs and metrics. */
export interface Event {
  /** What has happened. docs/operating.md explains each value. Alert on "failed". */
  event:
    | 'started'
    | 'replayed'
    | 'refused'
    | 'stored'
    | 'not_stored'
    | 'retried'
    | 'in_doubt'
    | 'failed';
  /** The operation's name, from the option action, or else the method and path. */
  action: string;
  /** The response's HTTP status. It is missing for an error after the response, as in a hook. */
  status?: number;
  /**
   * For "refused", the code of the problem, such as 'request_in_progress'. For "failed", it is
   * 'outcome_unknown' if a request has left a key that a person has to settle, 'lost_key' if its
   * key was settled or lost while the handler was running, or else the reason.
   */
  detail?: string;
  /** The exception behind the event, if there is one. It can contain values of the request. */
  error?: Error;
}

/** The type of request.idempotency in handlers. */
export interface Idempotency {
  /** A key for a call to another service, such as key('charge'). It is the same in every retry. */
  key(purpose: string): string;
  /**
   * In a handler of inSteps(): runs a function in a short transaction of its own. Its result is
   * stored as JSON, and every retry of the request gets it, instead of running the function again.
   * Each step of a request needs a name of its own.
   */
  step<Result>(name: string, operation: () => Result | Promise<Result>): Promise<Result>;
  /**
   * This response has a secret that is shown only once. It is not stored. A retry of a success gets
   * a 409, and a retry of an error runs again.
   */
  oneTimeSecret(): void;
  /**
   * Calls a function after the commit, for jobs and emails. It is not called if the request is
   * refused, and never twice. In a step, it follows that step's commit. With own commits, it
   * follows a response below 400.
   *
   * A crash can skip the function, and its errors are only logged.
   */
  onCommit(call: () => unknown): void;
  /**
   * With own commits: await this before an effect outside of your pool, such as a payment or a job.
   * After a failure, a retry is then told that the outcome is unknown, and does not run. It rejects
   * if a retry has taken the key over. Without a key, or in one transaction, it does nothing.
   */
  markEffect(): Promise<void>;
  /** 1 in a request with a key, because its handler runs only once, and 0 in any other request. */
  readonly attempt: number;
}

declare global {
  namespace Express {
    interface Request {
      idempotency: Idempotency;
    }
  }
  /** A handler that keyed() wraps gets a Request with the member idempotency. */
  interface Request {
    idempotency?: Idempotency;
  }
}
// @ts-ignore: you may not have installed it
declare module 'fastify' {
  interface FastifyRequest {
    idempotency: Idempotency;
  }
}
