"""The orders API on Django. Started by tests/conformance/run.sh with gunicorn."""
import hashlib
import os
import secrets
import uuid

import django
from django.conf import settings

settings.configure(
    ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__, SECRET_KEY='tests', USE_TZ=True, DATA_UPLOAD_MAX_MEMORY_SIZE=2**20,
    MIDDLEWARE=[f'{__name__}.authenticate', f'{__name__}.Problems', f'{__name__}.Keyed'],
    DATABASES={'default': {
        'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE'], 'CONN_MAX_AGE': None,
        'ATOMIC_REQUESTS': 'ATOMIC_REQUESTS' in os.environ}})
django.setup()

from django.core.wsgi import get_wsgi_application
from django.db import connection, models, transaction
from django.http import HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.http import require_http_methods, require_POST

import rules
from pg_idempotency.django import IdempotencyMiddleware


class Model(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)

    class Meta:
        abstract = True
        app_label = 'orders'


class Principal(Model):
    class Meta(Model.Meta):
        db_table = 'principals'


class Order(Model):
    principal = models.ForeignKey(Principal, models.CASCADE)
    sku = models.TextField()
    quantity = models.IntegerField()
    version = models.IntegerField(default=1)
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta(Model.Meta):
        db_table = 'orders'

    def document(self):
        return {'id': self.id, 'version': self.version, 'sku': self.sku, 'quantity': self.quantity}


class Token(Model):
    principal = models.ForeignKey(Principal, models.CASCADE)
    secret_sha256 = models.BinaryField()
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta(Model.Meta):
        db_table = 'tokens'


class Note(Model):
    principal = models.ForeignKey(Principal, models.CASCADE)
    text = models.TextField()
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta(Model.Meta):
        db_table = 'notes'


@require_http_methods(['GET', 'HEAD', 'POST'])
def orders(request):
    if request.method == 'POST':
        return create_order(request)
    orders = Order.objects.filter(principal=request.user).order_by('created_at', 'id')
    return JsonResponse({'orders': [order.document() for order in orders]})


@transaction.atomic
def create_order(request):
    values = rules.order_of(request.content_type, request.body)
    rules.check_stock(values['sku'])
    order = Order.objects.create(principal=request.user, **values)
    statement = rules.demo_statement(request.headers.get('Demo-Behaviour'), request.idempotency.attempt)
    if statement:
        with connection.cursor() as cursor:
            cursor.execute(statement)
    return JsonResponse(order.document(), status=201)


@require_http_methods(['PUT', 'DELETE'])
@transaction.atomic
def order(request, id):
    return replace_order(request, id) if request.method == 'PUT' else delete_order(request, id)


def find_order(request, id):
    order = Order.objects.select_for_update().filter(id=rules.uuid_of(id), principal=request.user).first()
    if order is None:
        raise rules.not_found()
    return order


def replace_order(request, id):
    values = rules.order_of(request.content_type, request.body)
    if_match = request.headers.get('If-Match')
    rules.require_if_match(if_match)
    order = find_order(request, id)
    rules.check_version(if_match, order.version)
    order.sku, order.quantity, order.version = values['sku'], values['quantity'], order.version + 1
    order.save()
    return JsonResponse(order.document())


def delete_order(request, id):
    find_order(request, id).delete()
    return HttpResponse(status=204)


@require_POST
def tokens(request):
    secret = secrets.token_hex()
    token = Token.objects.create(principal=request.user, secret_sha256=hashlib.sha256(secret.encode()).digest())
    request.idempotency.one_time_secret()
    return JsonResponse({'id': token.id, 'secret': secret}, status=201)


@require_POST
def notes(request):
    text = rules.object_of(request.content_type, request.body).get('text')
    if not isinstance(text, str):
        raise rules.invalid('#/text')
    note = Note.objects.create(principal=request.user, text=text)
    return JsonResponse({'id': note.id, 'text': note.text}, status=201)


def health(request):
    return JsonResponse({'status': 'ok'})


urlpatterns = [path('health', health), path('api/v1/orders', orders), path('api/v1/orders/<str:id>', order), path('api/v1/tokens', tokens),
               path('api/v1/notes', notes)]


def authenticate(get_response):
    # With a cache, as for sessions. After a middleware has used the connection, its loss is a 503, and the view does not run again.
    known = set()

    def middleware(request):
        bearer = rules.bearer_of(request.headers.get('Authorization'))
        if bearer not in known:
            known.update(bearer for _ in Principal.objects.filter(id=bearer))
        request.user = Principal.from_db('default', ['id'], [uuid.UUID(str(bearer))]) if bearer in known else None
        if request.user is None and request.path != '/health':
            return problem(request, rules.Problem(401, 'unauthorized', 'Send Authorization: Bearer with the id of a principal.'))
        return get_response(request)
    return middleware


class Problems:
    """Makes a problem document of each error."""

    def __init__(self, get_response):
        self.get_response = get_response

    def __call__(self, request):
        response = self.get_response(request)
        if response.status_code == 405:
            refusal = problem(request, rules.Problem(405, 'method_not_allowed', 'This path has no such method.'))
            refusal['Allow'] = response['Allow']
            return refusal
        return response

    def process_exception(self, request, exception):
        return problem(request, exception) if isinstance(exception, rules.Problem) else None


def problem(request, error):
    content_type = 'application/problem+json' if error.status >= 400 else None
    document = error.document(request.headers['Correlation-Id'])
    return JsonResponse(document, status=error.status, content_type=content_type)


def handler404(request, exception):
    return problem(request, rules.Problem(404, 'not_found', 'There is nothing at this path.'))


class Keyed(IdempotencyMiddleware):
    def principal(self, request):
        return None if request.path == '/api/v1/notes' else request.user.pk


app = rules.Gateway(get_wsgi_application())
