// Runs a program of programs.mjs as a handler, on one of the drivers.
import { uses } from './programs.mjs';

/**
 * A pool, a client or a transaction, as each driver offers it.
 * @typedef {object} Session
 * @property {(text: string) => Promise<any[]>} query resolves with the rows
 * @property {(work: (inner: Session) => Promise<void>) => Promise<void>} transaction
 */

const SET_LOCAL = {
  role: 'SET LOCAL ROLE pg_monitor',
  search_path: 'SET LOCAL search_path = other',
  flag: "SELECT set_config('app.flag', 'on', true)",
};
const COUNT = 'SELECT count(*)::integer AS count FROM public.rows';
const json = (status) => () => Response.json({}, { status });
const redirect = (status) => () => new Response(null, { status, headers: { Location: '/' } });

const RESPONSES = {
  json: json(201),
  empty: () => new Response(null, { status: 204 }),
  binary: () => new Response(Buffer.from([0xff, 0, 1])),
  page: () => new Response('<p>Thanks', { headers: { 'Content-Type': 'text/html' } }),
  redirect: redirect(303),
  307: redirect(307),
  'final error': json(409),
  'temporary error': json(503),
  exception() {
    throw new Planned();
  },
};

export class Planned extends Error {}

/** The SQLSTATE in an error of any ORM. */
function codeOf(error) {
  if (!error) return 'no SQLSTATE';
  if (error instanceof Planned) return 'planned';
  if (/^[0-9][0-9A-Z]{4}$/.test(error.code ?? error.originalCode))
    return error.code ?? error.originalCode;
  return codeOf(error.cause ?? error.original ?? error.meta?.driverAdapterError ?? error.meta);
}

/** One run of a handler. */
export class Run {
  /** For each action, its result or its error. */
  seen = {};
  hooks = [];
  background = [];
  #root;
  #setForRequest;
  #idempotency;

  /**
   * @param {Session} root
   * @param {(statement: string) => unknown} [setForRequest] takes its place without the package
   */
  constructor(root, setForRequest = (statement) => root.query(statement)) {
    this.#root = root;
    this.#setForRequest = setForRequest;
  }

  async respond(program, idempotency) {
    this.#idempotency = idempotency;
    // The order of parallel work is not fixed, so its reads can differ from run to run.
    const place = { session: this.#root, prefix: '', isExact: !uses(program, 'not awaited') };
    // Without a write, a page or a redirect is not stored, and a retry would repeat the late work.
    const first = ['page', 'redirect'].includes(program.response) ? [{ do: 'write', id: 0 }] : [];
    for (const action of [...first, ...program.actions]) {
      const work = () => this.#attempt(action, place);
      await (program.mode === 'steps' ? idempotency.step(`${action.id}`, work) : work());
    }
    return RESPONSES[program.response]();
  }

  /** Counts the rows and adds one, under a lock. Two such requests never see the same count. */
  async respondUnderLock(program, idempotency) {
    this.#idempotency = idempotency;
    await this.#root.withLock(async (session) => {
      await this.#all(program.actions, { session, prefix: '', isExact: false });
      const [{ count }] = await session.query(`${COUNT} WHERE name LIKE 'turn%'`);
      await session.query(`INSERT INTO rows (name) VALUES ('turn ${count}')`);
    });
    return RESPONSES.json();
  }

  async #all(actions, place) {
    for (const action of actions) await this.#attempt(action, place);
  }

  async #attempt(action, place) {
    try {
      this.seen[action.id] = (await this.#do(action, place)) ?? 'ok';
    } catch (error) {
      this.seen[action.id] = codeOf(error);
    }
  }

  async #do(action, place) {
    const { session, prefix } = place;
    const name = `${prefix}${action.id}`;
    switch (action.do) {
      case 'read': {
        const [{ count }] = await session.query(COUNT);
        return place.isExact ? count : undefined;
      }
      case 'hook':
        return this.#idempotency.onCommit(() => this.hooks.push(name));
      case 'set for request':
        await this.#setForRequest(SET_LOCAL[action.setting]);
        return undefined;
      case 'many writes':
        for (let n = 0; n < 52; n++) await session.query(sqlOf({ ...action, do: 'write' }, prefix));
        return undefined;
      case 'forward reference':
        return this.#referForward(action, place);
      case 'transaction':
        return this.#transaction(action, place);
      case 'outside':
        // A read would see the rows of the open transaction. index.d.ts names that difference.
        return this.#all(action.body, { ...place, session: this.#root, isExact: false });
      case 'parallel':
        await Promise.all(
          action.body.map((one) => this.#attempt(one, { ...place, isExact: false })),
        );
        return undefined;
      case 'not awaited':
        this.background.push(this.#all(action.body, { ...place, prefix: 'late ' }));
        return undefined;
      case 'client':
        return session.client(action.commits, (client) =>
          this.#all(action.body, { ...place, session: client }),
        );
      case 'driver error':
        return session.sendBroken(action.isCircular);
      case 'copy':
        return session.copy(action.fails ? `${name}\ntwo\tcolumns\n` : `${name}\n`);
      case 'cursor':
        return session.readCursor();
      default:
        await session.query(sqlOf(action, prefix));
        return undefined;
    }
  }

  async #transaction(action, place) {
    await place.session.transaction(async (session) => {
      await this.#all(action.body, { ...place, session });
      if (!action.commits) throw new Planned();
    });
  }

  /** Writes a row before the one that its deferred foreign key needs. */
  async #referForward({ id, isResolved }, { session, prefix }) {
    await session.query(`INSERT INTO public.rows (name, parent) VALUES ('${prefix}${id}', ${id})`);
    if (isResolved)
      await session.query(`INSERT INTO public.rows (name, id) VALUES ('${prefix}${id}', ${id})`);
  }
}

/** A text that only sets something would last for the request, which is an action of its own. */
function textOf(actions, prefix) {
  const statements = actions.map((one) => sqlOf(one, prefix));
  if (actions.every((one) => one.do === 'set local')) statements.push('SELECT 1');
  return statements.join('; ');
}

function sqlOf(action, prefix) {
  switch (action.do) {
    case 'write':
      return `INSERT INTO rows (name) VALUES ('${prefix}${action.id}')`;
    case 'fail':
      return 'SELECT 1 / 0';
    case 'notify':
      return 'NOTIFY random';
    case 'set local':
      return SET_LOCAL[action.setting];
    case 'text':
      return textOf(action.body, prefix);
    default:
      return action.text;
  }
}
