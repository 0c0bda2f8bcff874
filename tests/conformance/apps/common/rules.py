"""The rules of client/examples/openapi.yaml that the services in Python share. They know no web framework and no ORM."""
import http
import io
import json
import re
import uuid

BODY_LIMIT = 2**20


class Problem(Exception):
    """An error response (RFC 9457)."""

    def __init__(self, status, code, detail, errors=()):
        self.status, self.code, self.detail, self.errors = status, code, detail, errors

    def document(self, correlation_id):
        document = {'type': 'about:blank', 'title': http.HTTPStatus(self.status).phrase, 'status': self.status, 'detail': self.detail,
                    'code': self.code, 'correlation_id': correlation_id}
        return {**document, 'errors': self.errors} if self.errors else document


def invalid(*pointers):
    detail = 'This value is missing or wrong.'
    return Problem(400, 'validation_failed', 'The request is not valid; see errors.',
                   [{'pointer': pointer, 'code': 'invalid_value', 'detail': detail} for pointer in pointers])


def not_found():
    return Problem(404, 'not_found', 'There is no such order of yours.')


def object_of(media_type, body):
    """The JSON object in the body."""
    if (media_type or '').partition(';')[0].strip().lower() != 'application/json':
        raise Problem(415, 'unsupported_media_type', 'Send application/json.')
    try:
        document = json.loads(body)
    except ValueError:
        raise Problem(400, 'invalid_json', 'The body is not JSON.')
    if not isinstance(document, dict):
        raise invalid('#')
    return document


def order_of(media_type, body):
    """The sku and the quantity of an order."""
    document = object_of(media_type, body)
    sku, quantity = document.get('sku'), document.get('quantity')
    pointers = []
    if not isinstance(sku, str) or not sku or '\0' in sku:
        pointers.append('#/sku')
    if type(quantity) not in (int, float) or not 1 <= quantity < 2**31 or quantity != int(quantity):
        pointers.append('#/quantity')
    if pointers:
        raise invalid(*pointers)
    return {'sku': sku, 'quantity': int(quantity)}


def check_stock(sku):
    if sku == 'SOLD-OUT':
        raise Problem(409, 'sold_out', 'This sku is sold out.')


def check_version(if_match, version):
    """If-Match (RFC 9110 section 13.1.1). Weak tags never match."""
    tags = re.findall(r'(W/)?"([^"]*)"', if_match)
    if if_match != '*' and not tags:
        raise invalid('#header/If-Match')
    if if_match != '*' and ('', str(version)) not in tags:
        raise Problem(412, 'precondition_failed', 'The order has another version by now.')


def require_if_match(if_match):
    if if_match is None:
        raise Problem(428, 'precondition_required', "Send If-Match with the order's ETag.")


def uuid_of(text):
    """A UUID, or None."""
    try:
        return uuid.UUID(text)
    except ValueError:
        return None


def bearer_of(authorization):
    """The principal that the header Authorization names, or the id of nobody."""
    return uuid_of(re.sub('^bearer +', '', authorization or '', flags=re.IGNORECASE)) or uuid.UUID(int=0)


def demo_statement(behaviour, attempt):
    """The statement that the header Demo-Behaviour asks for, or None."""
    name, _, value = (behaviour or '').partition('=')
    if name == 'status':
        raise Problem(int(value), 'demo_status', 'Demo-Behaviour asked for this status.')
    if name == 'sleep':
        return f'SELECT pg_sleep({int(value)} / 1000.0)'
    if name == 'error' and (value != 'once' or attempt == 1):
        return f"DO $$ BEGIN RAISE EXCEPTION 'demo' USING ERRCODE = '{value.replace('once', '40001')}'; END $$"


class Gateway:
    """Does for a WSGI application what a proxy in front of it often does: it sets Correlation-Id, and reads a body before it passes it on."""

    def __init__(self, application):
        self.application = application

    def __call__(self, environ, start_response):
        correlation_id = environ.setdefault('HTTP_CORRELATION_ID', str(uuid.uuid4()))
        body = environ['wsgi.input'].read()
        environ.update({'wsgi.input': io.BytesIO(body), 'CONTENT_LENGTH': str(len(body))})
        return self.application(environ, lambda status, headers, *more: start_response(status, [*headers, ('Correlation-Id', correlation_id)], *more))
