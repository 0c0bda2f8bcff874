"""The protocol of a request with the header Idempotency-Key. It knows no driver and no web framework.

The HTTP rules are in the SQL functions idempotency_begin_request and idempotency_end_with_headers.
"""
import contextlib
import contextvars
import copy
import http.client
import json
import random
import time
import uuid

import pg_idempotency
from pg_idempotency.failure import DatabaseFailure, Doomed
from pg_idempotency.forms import pages
from pg_idempotency.keys import UUID, derived_key, identifies, principal_id
from pg_idempotency.log import log_error, warn_once

SAFE_METHODS = ('GET', 'HEAD', 'OPTIONS', 'TRACE')
ATTEMPTS = 4

STREAM_SIZE = 64 * 1024 * 1024
STREAM_SECONDS = 30

FINGERPRINT = 'idempotency_fingerprint(CAST(:method AS text), CAST(:path AS text), CAST(:body AS bytea))'
FINGERPRINT_WITH_QUERY = f'sha256({FINGERPRINT} || CAST(:query AS bytea))'
# The setting is for policies of row-level security. OFFSET 0 keeps the order, and calls each function once.
BEGIN = """
SELECT (r).status, CAST((r).headers AS text), (r).body, CAST(idempotency_key_of_header(CAST(:key AS text)) AS text),
  CAST(extract(epoch FROM CAST(current_setting('idle_in_transaction_session_timeout') AS interval)) AS float)
FROM (SELECT set_config('app.principal', CAST(:principal AS text), true), {setting} idempotency_begin_request(CAST(:principal AS uuid), CAST(:key AS text),
  CAST(:action AS text), {fingerprint}, CAST(:location AS text), CAST(:correlation_id AS text)) AS r OFFSET 0) AS begun"""
END = """
SELECT stored, CAST(headers AS text), body
FROM idempotency_end_with_headers(CAST(:principal AS uuid), CAST(:key AS text), CAST(:status AS integer), CAST(:body AS text),
  CAST(:secret AS boolean), CAST(:resource_id AS uuid), CAST(:location AS text), CAST(:headers AS json))"""
STEP_SETTING = "set_config('idempotency.key_format', 'text', true),"  # the key of a step is a UUID, but not of version 7
# A page or a redirect is stored only if its transaction wrote something. The steps did, and a lock counts as a command that writes.
LOCK_STEP = """
SELECT count(*) FROM (SELECT FROM idempotency_keys WHERE principal_id = CAST(:principal AS uuid) AND key = CAST(:last_step AS uuid) FOR KEY SHARE) AS step"""
ADD_PRINCIPAL = """
WITH added AS (INSERT INTO principals (id) VALUES (CAST(:principal AS uuid)) ON CONFLICT DO NOTHING RETURNING 1)
SELECT count(*) FROM added"""

running_step = contextvars.ContextVar('step', default=None)  # the exchange of a request, and that of its step


class Stopped(Exception):
    """A step could not run. The client gets the response that says why, also if the handler catches this exception."""


class Exchange:
    """A request and its response. Handlers find it as request.idempotency.

    Each framework has a subclass with make_response, the name of the attribute with the body of a response, and, if it is asynchronous, call,
    call_to_begin, call_back and pause. A transaction has the methods begin, lend, row, has_written, end, commit and close. It tells its vendor,
    whether the handler has used it, whether its connection is lost, the last temporary failure and overload that the handler met, and its doom.
    """

    body_attribute = 'data'
    is_form = False  # whether the key is from a hidden field, so that a person reads the response
    stopped = thrown = last_step = None  # in steps: the response of one that could not run, the exception of the handler, and a key
    doom = overload = None  # in steps: errors that count even if the handler catches them
    is_part = is_running = False  # of a step
    outer_step = None

    def __init__(self, transaction, handler, action, correlation_id):
        self.transaction = transaction  # a function that returns a new one
        self.in_steps = getattr(handler, 'in_steps', False)
        self.action = action
        self.correlation_id = correlation_id or str(uuid.uuid4())
        self.attempt = 0
        self.calls = []  # after the commit
        self.step_names = set()
        self.idle_limit = 0
        self.is_keyed = self.has_secret = self.has_new_principal = self.is_committing = False
        self.error_page = None  # the detail of one that the framework made of an exception

    def checked(self, user_id):
        """Returns the result of principal(), or None if there is no user. Raises an error if it does not identify one."""
        if user_id is None or user_id is False:
            return None
        if not identifies(user_id):
            error = Doomed(f'principal() returned an object of the type {type(user_id).__name__}, whose text does not identify a user. '
                           'Return the id of the user, or None.')
            self.log(str(error))
            raise error
        return user_id

    def use_key(self, key, user_id, *, method, path, query, body, location, form=None):
        """For a request with the header Idempotency-Key. For an upload, form has its parts, and the body can be None."""
        self.is_keyed = True
        self.body = body
        self.older_body = body if form else None  # version 1.0 took the bytes of an upload
        self.values = {'principal': principal_id(user_id), 'key': key, 'method': method, 'path': path, 'body': form or body, 'location': location,
                       'action': self.action, 'correlation_id': self.correlation_id}
        if query:
            self.values['query'] = query if isinstance(query, bytes) else query.encode()

    def key(self, purpose):
        """A key for a call to another service, such as key('charge') for a payment provider.

        It is the same in every attempt and every retry of this request. Without an Idempotency-Key it is a new one each time.
        """
        if not self.is_keyed and self.in_steps:
            raise RuntimeError(f'{self.action}: a handler in steps needs a principal, and principal() returned None.')
        if not self.is_keyed:
            return str(uuid.uuid4())
        return derived_key(self.values['principal'], self.stored_key, purpose)

    def step(self, name, function):
        """Runs a function in a transaction of its own, and returns its result, which must be JSON. A retry gets the stored result.

        The handler needs the decorator in_steps. In a coroutine of FastAPI, await the step. Its function can be a coroutine too.
        """
        return run(self.run_step(name, function))

    def one_time_secret(self):
        """The response has a secret that is shown only once. It is not stored. A retry gets a 409 that says so."""
        self.has_secret = True

    def on_commit(self, function):
        """Calls a function after the commit, for jobs and mails. It never runs for an error, and never twice. After a crash it may not run at all.

        In a step, it runs when that step commits.
        """
        (self.open_step() or self).calls.append(function)

    def open_step(self):
        """The step that the caller is in, or None. A task can outlive the step that started it."""
        request, step = running_step.get() or (None, None)
        return step if request is self and step.is_running else None

    async def call_back(self, function):
        """Runs a function of the application, and returns its result."""
        return function()

    async def call(self, function, *arguments):
        """Runs a function that waits for the database."""
        return function(*arguments)

    async def call_to_begin(self, function, *arguments):
        """Runs a function that waits for a connection."""
        return await self.call(function, *arguments)

    async def close(self, transaction):
        await self.call(transaction.close)

    async def pause(self, seconds):
        time.sleep(seconds)

    async def respond(self, handler):
        """Returns the response of the handler, or another one in its place. With a key, the handler runs again if the database asks for it."""
        while True:
            self.attempt += 1
            self.calls = []
            self.has_secret = self.is_committing = False
            self.error_page = None
            transaction = self.current = self.transaction()
            failure = None
            try:
                response = await (self.run_keyed if self.is_keyed else self.run_once)(transaction, handler)
            except DatabaseFailure as error:
                failure = error
            except Doomed as error:
                if not self.is_part:
                    self.log(str(error))
                raise
            finally:
                await self.close(transaction)
            if failure is None:
                if self.is_committing:
                    await self.run_calls()
                return response
            response = await self.response_to(failure)
            if response is not None:
                return response
            await self.pause(random.uniform(0, 0.02) * self.attempt)

    async def run_in_steps(self, handler):
        """Runs the handler without a transaction, and stores its response in another one."""
        with contextlib.suppress(Stopped):
            response = await handler()
        if self.doom is not None:
            raise self.doom
        if self.stopped is not None:
            return self.stopped
        if self.thrown and response.status_code < 500 and response.status_code not in (401, 429):
            return self.fail(503, 'service_unavailable', 'The outcome is not known yet. Retry later with the same key.', self.thrown)
        last = self.part(last_step=self.last_step)

        async def stored():
            last.calls, last.has_secret, last.error_page = self.calls, self.has_secret, self.error_page
            if self.last_step:
                last.current.is_used, = await last.run_statement(last.current.row, LOCK_STEP, last.values)
            return response

        return await last.respond(stored)

    def part(self, **values):
        """The same request for another transaction. Steps can run at the same time."""
        part = copy.copy(self)
        part.in_steps, part.attempt, part.values = False, 0, {**self.values, **values}
        part.is_part = True
        return part

    async def run_step(self, name, function):
        if not self.in_steps:
            raise RuntimeError(f'{self.action}: step() needs a handler with the decorator in_steps.')
        key = self.key(f'step {name}')
        self.admit_step(str(name))
        step = self.part(key=key, step=name)
        step.action += f' {name}'  # in events and in the log
        step.outer_step, step.is_running = self.open_step(), True

        async def respond():
            result = json.dumps(await step.call_back(function))
            return step.amend(step.make_response(200), {'Content-Type': 'application/json'}, result)

        token = running_step.set((self, step))
        try:
            response = await step.respond(respond)
        except Exception as error:
            self.doom = error if isinstance(error, Doomed) else self.doom
            self.overload = step.current.overload or self.overload
            raise
        finally:
            step.is_running = False
            running_step.reset(token)
        if response.status_code != 200:
            self.stopped = response
            raise Stopped(f'The step {name} could not run. The client gets the status {response.status_code}.')
        self.last_step = step.values['key']
        return json.loads(getattr(response, self.body_attribute))

    def admit_step(self, name):
        """Raises an error if a step must not run. The handler may have caught the error of an earlier one."""
        if self.stopped is not None:
            raise Stopped(f'The step {name} does not run, because an earlier one could not.')
        if name in self.step_names and self.doom is None:
            self.doom = Doomed(f'The step name {name!r} is used twice, so the second step would get the result of the first one. '
                               'Give each step its own name, for example with the id of its item.')
        if self.doom is not None:
            raise self.doom
        self.step_names.add(name)

    def note(self, error, *responses):
        """Notes what the handler raised, unless it is one of the exceptions that are responses."""
        if self.in_steps and not isinstance(error, responses):
            self.thrown = error

    async def respond_without_transaction(self, handler):
        response = await handler()
        if response.status_code < 400:
            await self.run_calls()
        return response

    async def run_calls(self):
        for function in self.calls:
            try:
                await self.call_back(function)
            except Exception as error:  # the request has succeeded
                self.log('a function of on_commit() failed', error)

    async def run_once(self, transaction, handler):
        await self.run_statement(transaction.begin, call=self.call_to_begin)
        response = await self.run(transaction, handler)
        if response.status_code < 400:
            check(transaction)
            await self.commit(transaction)
        return response

    async def run_keyed(self, transaction, handler):
        if transaction.vendor != 'postgresql':
            raise Doomed(f'An Idempotency-Key needs PostgreSQL, and this database is {transaction.vendor}.')
        known = await self.begin_request(transaction, self.call_to_begin)
        if known is not None:
            return known
        if self.in_steps:
            await self.close(transaction)
            return await self.run_in_steps(handler)
        self.report('started')
        response = await self.run(transaction, handler)
        is_error = is_refusal(response)
        if is_error and transaction.failure:
            raise transaction.failure
        check(transaction)
        overload = transaction.overload or self.overload
        if overload and 400 <= response.status_code < 500:
            return self.fail(503, 'service_unavailable', 'The server is busy. Retry later.', overload)
        if is_error:
            self.calls = []
            await self.check_redirect(transaction, response.status_code)
        elif not transaction.is_used and not may_be_form_again(response):
            self.warn('ran no statement in its transaction. If it wrote to the database, it used another connection, and a retry can write again.')
        headers, text = self.content_of(response)
        # A refused secret must not reach the server, and a person must be able to correct a refused form.
        if text is None or (is_error and (self.has_secret or self.is_form)):
            self.report('not_stored', response.status_code)
            return response
        secret = self.has_secret
        if secret:  # it can be in a header too. The server only needs to know that there is a Location.
            headers = {'Location': '/'} if 'Location' in headers else {}
        stored, headers, body = await self.run_statement(transaction.end, is_error, END, {
            **self.values, 'status': response.status_code, 'body': None if secret else text or None, 'secret': secret,
            'resource_id': id_in(text) if secret else None, 'headers': json.dumps(headers)})
        if stored:
            await self.commit(transaction)
            headers = {name: value for name, value in json.loads(headers).items() if not (secret and name in response.headers)}
            self.amend(response, headers, text if secret else body)
        self.report('stored' if stored else 'not_stored', response.status_code)
        return response

    async def check_redirect(self, transaction, status):
        """A client that follows a redirect can end at a success, so the redirect must not undo a write."""
        if status < 400 and (self.last_step or await self.run_statement(transaction.has_written)):
            raise Doomed(f'The handler wrote to the database and responded with {status}, which cannot be committed with a key. '
                         'Redirect with 303 and a Location.')

    async def begin_request(self, transaction, call):
        """Returns None to run the operation."""
        setting = STEP_SETTING if 'step' in self.values else ''
        statement = BEGIN.format(setting=setting, fingerprint=FINGERPRINT_WITH_QUERY if 'query' in self.values else FINGERPRINT)
        try:
            status, headers, body, self.stored_key, self.idle_limit = await self.run_statement(transaction.begin, statement, self.values, call=call)
        except DatabaseFailure as failure:
            if failure.sqlstate in ('42883', '42P01', 'IK005'):
                raise Doomed('The functions or tables of pg_idempotency are missing in this database, or older than this package. '
                             'Run migrations/migrate up. On a managed server, run psql -f with the file schema.sql of this package.') from failure.__cause__
            raise
        self.began = time.monotonic()
        if status is None:
            return None
        headers = json.loads(headers)
        if self.older_body and 'Idempotent-Replay' not in headers and '"idempotency_key_reuse"' in body:
            self.values['body'], self.older_body = self.older_body, None
            return await self.begin_request(transaction, self.call)
        return self.reply(status, headers, body)

    async def run(self, transaction, handler):
        """Runs the handler. It may have hidden an error that makes its response worthless."""
        try:
            with transaction.lend(self.warn):
                response = await handler()
        except Exception as error:
            if transaction.failure and transaction.failure.caused(error):
                raise transaction.failure
            raise
        return response

    async def commit(self, transaction):
        self.is_committing = True
        await self.run_statement(transaction.commit)

    async def run_statement(self, function, *arguments, call=None):
        """Runs a statement of the protocol."""
        try:
            return await (call or self.call)(function, *arguments)
        except Doomed:
            raise
        except Exception as error:
            raise DatabaseFailure(error) from error

    async def response_to(self, failure):
        """Returns None to run everything again."""
        if (failure.detail or '').startswith('{"status"'):  # from idempotency_begin_request
            return None if failure.sqlstate == '23503' and await self.add_principal() else self.reply(**json.loads(failure.detail))
        if not failure.is_temporary or self.has_idled(failure):
            raise failure.__cause__
        in_doubt = self.is_committing and failure.lost
        if in_doubt:
            self.report('in_doubt')
        # After a lost COMMIT, idempotency_begin_request knows whether it happened. Without a key nobody does.
        if self.is_keyed and self.attempt < ATTEMPTS:
            self.report('retried', detail=str(failure))
            return None
        if in_doubt and not self.is_keyed:
            return self.outcome_unknown(failure)
        return self.fail(503, 'service_unavailable', 'The server is busy. Retry later.', failure)

    def has_idled(self, failure):
        """Whether idle_in_transaction_session_timeout has ended the connection. Some drivers do not say so. The handler would wait too long again."""
        if not failure.lost or self.is_committing or not self.is_keyed or not 0 < self.idle_limit < time.monotonic() - self.began:
            return False
        self.warn('lost its connection, because it waited for something else for longer than idle_in_transaction_session_timeout.')
        return True

    def outcome_unknown(self, failure):
        return self.fail(500, 'outcome_unknown', 'The connection to the database was lost. '
                         'Check whether the request took effect before you send it again.', failure)

    async def add_principal(self):
        """Adds the row that the keys of a new user refer to. Returns whether that was possible."""
        if self.has_new_principal:
            return False
        self.has_new_principal = True
        self.attempt -= 1  # the handler has not run
        transaction = self.transaction()
        try:
            await self.run_statement(transaction.begin, ADD_PRINCIPAL, self.values, call=self.call_to_begin)
            await self.run_statement(transaction.commit)
            return True
        except DatabaseFailure as failure:
            self.warn(f'cannot add a row to the table principals: {failure}')
            return False
        finally:
            await self.close(transaction)

    def content_of(self, response):
        """The headers and the text of a response. The text is None if an error has binary data, which cannot be stored."""
        status, headers = response.status_code, {}
        for name, value in response.headers.items():
            headers.setdefault(name.title(), []).append(value)
        body = getattr(response, self.body_attribute)
        if not body:
            headers.pop('Content-Type', None)
        elif self.error_page is not None and not self.is_form and 'html' in response.headers.get('Content-Type', ''):
            headers['Content-Type'] = 'application/problem+json'
            phrase = phrase_of(status)
            return headers, problem_document(status, phrase.lower().replace(' ', '_'), self.error_page or phrase + '.', self.correlation_id)
        try:
            text = body.decode()
        except UnicodeDecodeError:
            text = '\0'
        if '\0' not in text:
            return headers, text
        if is_refusal(response):
            return headers, None
        raise TypeError(f'{self.action}: the response is binary data, so a retry could not get it. '
                        'Send it in a GET, or ignore the key of this route.')

    def whole(self, parts):
        """The body of a streamed response, which has to end."""
        body, end = bytearray(), time.monotonic() + STREAM_SECONDS
        for part in parts:
            self.extend(body, part, end)
        return bytes(body)

    def extend(self, body, part, end):
        body += part
        if len(body) > STREAM_SIZE or time.monotonic() > end:
            raise TypeError(f'{self.action}: the response is a stream that does not end, so a retry could not get it. '
                            'Send it in a GET, or ignore the key of this route.')

    def warn(self, text):
        """Once per route."""
        warn_once(self.action, text)

    def log(self, text, error=None):
        log_error(self.action, text, self.correlation_id, error)

    def reply(self, status, headers, body):
        is_replay = 'Idempotent-Replay' in headers
        self.report('replayed' if is_replay else 'refused', status)
        page = pages.get(json.loads(body)['code']) if self.is_form and not is_replay else None
        if page:
            headers, body = {**headers, 'Content-Type': 'text/html; charset=utf-8'}, str(page)
        return self.amend(self.make_response(status), headers, body)

    def fail(self, status, code, detail, failure):
        self.report('failed', status, str(failure))
        self.log(f'{code} {failure}', self.thrown)
        response = self.problem(status, code, detail)
        if status == 503:
            response.headers['Retry-After'] = '1'
        return response

    def problem(self, status, code, detail):
        return self.amend(self.make_response(status), {'Content-Type': 'application/problem+json'},
                          problem_document(status, code, detail, self.correlation_id))

    def amend(self, response, headers, body):
        """Replaces the body and some headers. The others stay."""
        body = (body or '').encode()
        setattr(response, self.body_attribute, body)
        if body:
            headers = {**headers, 'Content-Length': str(len(body))}
        elif 'Content-Type' in response.headers:
            del response.headers['Content-Type']
        for name, value in headers.items():
            response.headers[name] = value
        return response

    def report(self, kind, status=None, detail=None):
        for observe in pg_idempotency.observers:
            try:
                observe(pg_idempotency.Event(kind, self.action, status, detail))
            except Exception as error:  # metrics must not change a response
                self.log('an observer failed', error)


def run(coroutine):
    """Runs the protocol in code that is not asynchronous: none of its awaits waits."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


def check(transaction):
    """Raises the error that has ended the transaction, even if the handler caught it."""
    if transaction.failure and transaction.is_lost:
        raise transaction.failure
    if transaction.doom:
        raise transaction.doom


def may_be_form_again(response):
    """Whether a response can be a form that is shown again, so that its handler had nothing to write."""
    return response.status_code == 200 and 'html' in response.headers.get('Content-Type', '')


def is_refusal(response):
    """Whether a response with a key undoes the work of the handler. A browser takes a redirect for a success."""
    return response.status_code >= 300 and not (response.status_code in (301, 302, 303) and 'Location' in response.headers)


def path_of(environ, path):
    """The path as the client sent it, if the WSGI server tells. Else the one that the framework made."""
    return (environ.get('RAW_URI') or environ.get('REQUEST_URI') or path).partition('?')[0]


def phrase_of(status):
    """The phrase of a status (RFC 9110 section 15). Python has older ones for two of them."""
    return {413: 'Content Too Large', 422: 'Unprocessable Content'}.get(status) or http.client.responses.get(status, 'Error')


def problem_document(status, code, detail, correlation_id):
    """RFC 9457."""
    return json.dumps({'type': 'about:blank', 'title': phrase_of(status), 'status': status, 'detail': detail, 'code': code,
                       'correlation_id': correlation_id})


def id_in(text):
    """The id of a resource whose response does not go to the database."""
    try:
        document = json.loads(text)
    except ValueError:
        return None
    resource_id = document.get('id') if isinstance(document, dict) else None
    return resource_id if isinstance(resource_id, str) and UUID.fullmatch(resource_id) else None
