"""The header Idempotency-Key for Django. Put IdempotencyMiddleware last in MIDDLEWARE."""
import contextlib
import io
import re
import time

from asgiref.sync import async_to_sync
from django.core.exceptions import BadRequest, PermissionDenied, RequestDataTooBig, SuspiciousOperation
from django.db import DEFAULT_DB_ALIAS, DatabaseError, InterfaceError, connections, transaction
from django.http import Http404, HttpResponse, QueryDict, UnreadablePostError
from django.http.multipartparser import MultiPartParserError
from django.http.request import RawPostDataException
from django.urls import Resolver404, resolve

from pg_idempotency.exchange import SAFE_METHODS, STREAM_SECONDS, Exchange, path_of, run
from pg_idempotency.failure import DatabaseFailure, Doomed
from pg_idempotency.forms import FIELD, TYPES, idempotency_field, key_of, parts_of
from pg_idempotency.locks import AdvisoryLocks, has_written
from pg_idempotency.savepoints import PREFIX
from pg_idempotency.statements import ENDS_TRANSACTION, Text

# After 64 savepoints that have written, other sessions of the server slow down.
SAVEPOINTS_MAX = 50
SAVEPOINT = f'SAVEPOINT {PREFIX}'  # the one before a statement


class IdempotencyMiddleware:
    """Runs a request with a key in one transaction, which also holds the key and the response.

    Requests without a key run as they would without this class: ATOMIC_REQUESTS and atomic() decide about their transactions.
    """

    using = DEFAULT_DB_ALIAS

    def __init__(self, get_response):
        self.get_response = get_response

    def principal(self, request):
        """Returns the id of the user that the key belongs to. If it is None, the key has no effect."""
        user = user_of(request)
        if user.pk is None:
            request.idempotency.warn('got an Idempotency-Key in an anonymous request, where it has no effect. If your views authenticate users, '
                                     'override IdempotencyMiddleware.principal.')
        return user.pk

    def location(self, request):
        """Returns the header Location for a 201, such as '/orders/{resource_id}', or None."""

    def __call__(self, request):
        request.idempotency_field = idempotency_field
        if request.method in SAFE_METHODS:
            return self.get_response(request)
        try:
            match = request.resolver_match = resolve(request.path_info, getattr(request, 'urlconf', None))
        except Resolver404:
            return self.get_response(request)
        exchange = request.idempotency = DjangoExchange(lambda: Transaction(self.using, exchange.in_steps), match.func,
                                                        f'{request.method} /{match.route}', request.headers.get('Correlation-Id'))
        field = field_of(request)
        exchange.is_form = bool(field)
        key = field or request.headers.get('Idempotency-Key', '' if exchange.in_steps else None)
        user_id = None if key is None else exchange.checked(self.principal(request))
        if user_id is None:
            with connections[self.using].execute_wrapper(exchange.execute):
                return run(exchange.respond_without_transaction(lambda: self.run_once(request)))
        try:
            body, form = body_of(request)
            exchange.use_key(key, user_id, method=request.method, path=path_of(request.META, request.get_full_path()),
                             query=request.META.get('QUERY_STRING'), body=body, location=self.location(request), form=form)
            attributes = dict(vars(request))
            return run(exchange.respond(lambda: self.run_view(request, attributes)))
        except RequestDataTooBig as error:
            return exchange.problem(413, 'content_too_large', str(error))
        except Refused as refused:
            return refused.response

    async def run_once(self, request):
        response = self.get_response(request)
        warn_of_unread_field(request)
        return response

    async def run_view(self, request, attributes):
        if request.idempotency.attempt > 1:
            vars(request).update(attributes)  # the view may have replaced request.POST
            for _, files in request.FILES.lists():
                for file in files:
                    file.seek(0)
        request.idempotency.has_reached_view = False
        response = self.get_response(request)
        if not request.idempotency.has_reached_view:
            raise Refused(response)
        warn_of_unread_field(request)
        return request.idempotency.read(response)

    def process_view(self, request, view, arguments, named_arguments):
        if hasattr(request, 'idempotency'):
            request.idempotency.has_reached_view = True
            if request.idempotency.in_steps:
                transaction.non_atomic_requests(self.using)(view)

    def process_exception(self, request, exception):
        """Keeps Django from reporting an error as a bug if the request runs again."""
        exchange = getattr(request, 'idempotency', None)
        if exchange is None:
            return None
        exchange.error_page = ''
        exchange.note(exception, Http404, PermissionDenied, BadRequest, SuspiciousOperation)
        if exchange.is_keyed:
            failure = exchange.current.failure
            return HttpResponse(status=503) if failure and failure.caused(exception) else exchange.stopped
        if exchange.has_executed and isinstance(exception, (DatabaseError, InterfaceError)):
            failure = DatabaseFailure(exception)
            return exchange.outcome_unknown(failure) if failure.lost else None
        return None


def field_of(request):
    """Returns the key in a form, or None."""
    if request.content_type not in TYPES:
        return None
    try:
        is_possible = FIELD.encode() in request.body
    except RawPostDataException:  # another middleware has read the form
        is_possible = True
    except RequestDataTooBig:  # a view without CSRF protection can have upload handlers of its own
        is_possible = request.content_type == TYPES[1] and not getattr(request.resolver_match.func, 'csrf_exempt', False)
    except UnreadablePostError:  # the client has gone
        return None
    with contextlib.suppress(UnreadablePostError):
        return key_of(fields_of(request).getlist(FIELD)) if is_possible else None


def fields_of(request):
    """Django reads only the form of a POST, and leaves other methods to the view."""
    if request.method == 'POST':
        return request.POST
    try:
        if request.content_type == TYPES[0]:
            return QueryDict(request.body, encoding=request.encoding)
        return request.parse_file_upload(request.META, io.BytesIO(request.body))[0]
    except (RawPostDataException, RequestDataTooBig, MultiPartParserError):
        return QueryDict()


def warn_of_unread_field(request):
    """The view has read a form that field_of left to it."""
    form = vars(request).get('_post')
    if not request.idempotency.is_form and request.content_type == TYPES[1] and form and form.get(FIELD):
        request.idempotency.warn(f'got a large form whose {FIELD} has no effect, because the view reads the upload itself. '
                                 'Remove csrf_exempt, or send the header Idempotency-Key.')


def body_of(request):
    """Returns the body, and the parts of an upload for the fingerprint. The body of a large upload is not in memory, so it is None."""
    is_form = request.content_type == 'multipart/form-data'
    try:
        body = request.body
    except (RequestDataTooBig, RawPostDataException):
        if not is_form:
            raise
        body = None
    if not is_form:
        return body, None
    if request.method != 'POST':  # Django leaves other methods to the view
        request._post, request._files = request.parse_file_upload(request.META, request if body is None else io.BytesIO(body))
    texts = [(field, value) for field, values in request.POST.lists() for value in values]
    files = [(field, file.name, file.content_type, file) for field, all_files in request.FILES.lists() for file in all_files]
    return body, parts_of(texts, files)


def text_of(sql, connection):
    """The drivers also take bytes, and statements that are composed of parts."""
    if hasattr(sql, 'as_string'):
        return sql.as_string(connection.connection)
    return sql.decode(errors='replace') if isinstance(sql, bytes) else str(sql)


class Refused(Exception):
    """Another middleware, such as the one for CSRF, refused the request before its view. That is not stored."""

    def __init__(self, response):
        self.response = response


def user_of(request):
    """The user. Django REST framework authenticates in the view, which is too late."""
    view, user = request.resolver_match.func, request.user
    if user.is_authenticated or not hasattr(getattr(view, 'cls', None), 'initialize_request'):
        return user
    instance = view.cls(**view.initkwargs)
    instance.action_map = getattr(view, 'actions', None) or {}
    try:
        return instance.initialize_request(request).user or user  # the setting UNAUTHENTICATED_USER can be None
    except Exception as error:
        if not hasattr(error, 'status_code'):
            raise
        return user  # the view sends the error
    finally:
        request.user = user  # the view authenticates again, and a token is not a session


class DjangoExchange(Exchange):
    body_attribute = 'content'
    has_executed = False  # a statement, so that a lost connection leaves doubt

    def execute(self, execute, *arguments):
        self.has_executed = True
        return execute(*arguments)

    async def commit(self, transaction):
        await super().commit(transaction)
        self.calls[:0] = transaction.hooks

    async def run_calls(self):
        if self.outer_step:  # a step inside of another one is a savepoint, so it commits with that one
            self.outer_step.calls.extend(self.calls)
            return
        await super().run_calls()
        if self.is_part:
            self.current.close()  # a hook may have connected again

    def make_response(self, status):
        return HttpResponse(status=status)

    async def read_async(self, response):
        body, end = bytearray(), time.monotonic() + STREAM_SECONDS
        async for part in response.streaming_content:
            self.extend(body, part, end)
        return bytes(body)

    def read(self, response):
        """Reads a streamed response to its end."""
        if not response.streaming:
            return response
        body = async_to_sync(self.read_async)(response) if getattr(response, 'is_async', False) else self.whole(response)
        whole = HttpResponse(body, status=response.status_code, headers=response.headers)
        whole.cookies = response.cookies
        whole._resource_closers = response._resource_closers  # response.close() would close the connection too
        return whole


class Transaction:
    """The transaction of one attempt."""

    def __init__(self, using, in_steps):
        self.using = using
        self.in_steps = in_steps
        self.connection = connections[using]
        self.blocks = []
        self.vendor = self.connection.vendor
        self.locks = AdvisoryLocks(self.control)
        self.hooks = []  # of transaction.on_commit(), after the commit
        self.driver = self.failure = self.overload = self.doom = None
        self.is_controlling = self.is_outermost = False
        self.is_used = self.has_savepoint = self.has_recovered = False
        self.writes = 0

    def begin(self, statement, values):
        if not self.blocks:
            self.is_outermost = not self.connection.in_atomic_block and self.connection.get_autocommit()
            self.enter()
            self.driver = self.connection.connection
        row = self.row(statement, values)
        if row[0] is None:
            self.enter()
            self.depth = len(self.connection.savepoint_ids)
        return row

    def lend(self, warn):
        def execute_elsewhere(execute, sql, parameters, many, context):
            other = context['connection']
            if not text_of(sql, other).lstrip().upper().startswith('SELECT'):
                warn(f'wrote to another database, {other.alias}. That is outside the transaction of the request.')
            return execute(sql, parameters, many, context)

        statements = contextlib.ExitStack()
        for name in connections:
            statements.enter_context(connections[name].execute_wrapper(self.execute if name == self.using else execute_elsewhere))
        return statements

    def execute(self, execute, sql, *arguments):
        if self.is_controlling:
            return execute(sql, *arguments)
        self.is_used = True
        source = text_of(sql, self.connection)
        text = Text(source)
        self.check(text)
        is_protected = False
        try:
            is_protected = self.prepare(text, source)
            self.locks.before(source)
            result = execute(sql, *arguments)
            self.locks.after()
            return result
        except Exception as error:
            if isinstance(error, (DatabaseError, InterfaceError)):
                self.note(DatabaseFailure(error))
            if is_protected and not self.is_lost:
                self.control(f'ROLLBACK TO {SAVEPOINT}')
                self.has_recovered = True
            raise

    def check(self, text):
        """Refuses a statement that would end the transaction, or run outside of it."""
        if text.ends_transaction:
            self.doom = Doomed(ENDS_TRANSACTION)
        elif self.has_reconnected():
            self.doom = Doomed('The view connected to the database again, so it has left the transaction of the request. Do not call connect().')
        else:
            return
        raise self.doom

    @property
    def is_lost(self):
        return bool(self.driver.closed)

    def has_reconnected(self):
        return self.connection.connection not in (self.driver, None)

    def note(self, failure):
        if failure.is_temporary:
            self.failure = failure
        if failure.is_overload:
            self.overload = failure

    def prepare(self, text, source):
        """Returns whether the statement has a savepoint of its own."""
        if text.controls_savepoints:
            # The release of our savepoint would take later ones along, so it ends first.
            if self.has_savepoint and not self.connection.needs_rollback:
                self.release()
            return False
        self.recover()
        if not self.is_alone():
            return False
        self.protect(not text.writes and ' FOR ' not in source.upper())
        return self.has_savepoint

    def is_alone(self):
        """Whether a statement is outside of the atomic blocks of the view."""
        blocks = self.connection.savepoint_ids
        if len(blocks) > self.depth and blocks[self.depth] is None:
            blocks[self.depth] = self.connection.savepoint()  # without us, it would be a transaction
        return len(blocks) == self.depth

    def protect(self, only_reads):
        """After a statement that fails, the view can go on, as it can in autocommit mode."""
        self.writes += not only_reads
        if self.writes > SAVEPOINTS_MAX and not only_reads:
            if self.has_savepoint:
                self.release()
            return
        self.control(f'RELEASE {SAVEPOINT}; {SAVEPOINT}' if self.has_savepoint else SAVEPOINT)
        self.has_savepoint = True

    def release(self):
        self.has_savepoint = False
        self.control(f'RELEASE {SAVEPOINT}')

    def control(self, sql):
        """Runs a statement of our own, and returns its rows."""
        self.is_controlling = True
        try:
            with self.connection.cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchall() if cursor.description else []
        finally:
            self.is_controlling = False

    def recover(self):
        """Models tell Django that the transaction is broken, and it is not."""
        if self.has_recovered:
            self.connection.needs_rollback = self.has_recovered = False

    def has_written(self):
        self.recover()
        return has_written(self.control, len([name for name in self.connection.savepoint_ids if name]))

    def end(self, is_error, statement, values):
        self.recover()
        if self.connection.needs_rollback and not is_error:
            raise DatabaseError(f'The transaction of the request is broken. A statement failed after {SAVEPOINTS_MAX} others that wrote, '
                                'or the view closed the connection. Use transaction.atomic().')
        self.leave(is_error)
        self.locks.hand_over()
        return self.row(statement, values)

    def commit(self):
        # Django would run its hooks inside of the commit, where their errors look like those of the database.
        if self.is_outermost:
            self.hooks = [hook[1] for hook in self.connection.run_on_commit]
            self.connection.run_on_commit = []
        while self.blocks:
            self.leave(False)

    def close(self):
        if self.blocks and self.has_reconnected():  # Django has forgotten the blocks
            self.blocks.clear()
            if not getattr(self.connection, 'pool', None):  # else another request may have it by now
                self.driver.close()
        while self.blocks:
            try:
                if len(self.blocks) == 1:
                    self.locks.hand_over()
                self.leave(True)
            except (DatabaseError, InterfaceError):  # the connection is lost
                self.connection.close()
        if self.in_steps and not self.connection.in_atomic_block:
            self.connection.close()  # else the view would keep it while it waits for another service

    def row(self, statement, values):
        with self.connection.cursor() as cursor:
            cursor.execute(re.sub(r':(\w+)', r'%(\1)s', statement), values)
            return cursor.fetchone()

    def enter(self):
        block = transaction.atomic(self.using)
        block.__enter__()
        self.blocks.append(block)

    def leave(self, undo):
        if undo:
            transaction.set_rollback(True, self.using)
        self.blocks.pop().__exit__(None, None, None)
