"""Views of Django, as people write them. tests/conformance/contract.py describes the routes."""
from __future__ import annotations

import concurrent.futures
import io
import json
import os
from collections.abc import Callable

import django
from django.conf import settings

settings.configure(
    ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__, SECRET_KEY='tests', MIDDLEWARE=[f'{__name__}.Keyed'],
    DATABASES={name: {'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE']} for name in ('default', 'worker')})
django.setup()

from django.core.wsgi import get_wsgi_application
from django.db import DatabaseError, IntegrityError, connection, connections, models, transaction
from django.http import FileResponse, HttpRequest, HttpResponse, JsonResponse, StreamingHttpResponse
from django.shortcuts import get_object_or_404, redirect
from django.urls import path

from contract_responses import CONFLICT, DIGEST, DIGEST_BODY, MEDIA_BODY, PAGE
from pg_idempotency.django import IdempotencyMiddleware


class Effect(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label = 'contract'
        db_table = 'effects'


class Customer(models.Model):
    name = models.TextField(unique=True)

    class Meta:
        app_label = 'contract'
        db_table = 'customers'


class Keyed(IdempotencyMiddleware):
    def principal(self, request: HttpRequest) -> object:
        return 7


def name_of(request: HttpRequest) -> str:
    return json.loads(request.body)['name']


def add(name: str) -> None:
    Effect.objects.create(name=name)


RESPONSES = {
    'json': lambda name: JsonResponse({'name': name}, status=201),
    'text': lambda name: HttpResponse('OK', content_type='text/plain'),
    'html': lambda name: HttpResponse(PAGE),
    'redirect': lambda name: HttpResponse(status=303, headers={'Location': '/thanks'}),
    'empty': lambda name: HttpResponse(),
    'file': lambda name: FileResponse(io.BytesIO(f'name\r\n{name}\r\n'.encode()), as_attachment=True, filename='effects.csv'),
    'media': lambda name: HttpResponse(MEDIA_BODY, status=201, content_type='application/vnd.api+json'),
    'location': lambda name: HttpResponse(status=201, headers={'Location': '/effects/7'}),
    'digest': lambda name: HttpResponse(DIGEST_BODY, content_type='application/json', headers={'Content-Digest': DIGEST}),
}


def responding(kind: str) -> Callable[[HttpRequest], HttpResponse]:
    def view(request: HttpRequest) -> HttpResponse:
        add(name_of(request))
        return RESPONSES[kind](name_of(request))
    return view


def found(request: HttpRequest) -> HttpResponse:
    name = name_of(request)
    try:
        customer = Customer.objects.create(name=name)
    except IntegrityError:
        customer = Customer.objects.get(name=name)
    return JsonResponse({'id': customer.id})


def optional(request: HttpRequest) -> HttpResponse:
    add(name_of(request))
    for statement in 'NO STATEMENT', 'SELECT 1 / 0':
        try:
            connection.cursor().execute(statement)
        except DatabaseError:
            pass
    return JsonResponse({}, status=201)


@transaction.atomic
def missing(request: HttpRequest) -> HttpResponse:
    add(name_of(request))
    return JsonResponse({'id': get_object_or_404(Customer, pk=-1).id})


def own(request: HttpRequest) -> HttpResponse:
    try:
        with transaction.atomic():
            add(name_of(request))
            raise LookupError('undo')
    except LookupError:
        pass
    with transaction.atomic():
        add(name_of(request))
    return JsonResponse({}, status=201)


def parallel(request: HttpRequest) -> HttpResponse:
    def insert(name: str) -> None:
        with transaction.atomic():
            add(name)
        connection.close()  # that of this thread

    with concurrent.futures.ThreadPoolExecutor() as threads:
        list(threads.map(insert, [name_of(request)] * 3))
    return JsonResponse({}, status=201)


def changed(request: HttpRequest) -> HttpResponse:
    body = json.loads(request.body)
    body['name'] += '!'
    add(body['name'])
    if request.idempotency.attempt == 1:
        connection.cursor().execute(CONFLICT)
    return JsonResponse({}, status=201)


def form(request: HttpRequest) -> HttpResponse:
    if not name_of(request):
        return HttpResponse('<form method="post">The name is missing. <input name="name"></form>')
    add(name_of(request))
    response = redirect('/thanks')
    response.status_code = 303
    return response


def upload(request: HttpRequest) -> HttpResponse:
    file = request.FILES['file']
    add(file.read().decode())
    return JsonResponse({'size': file.size}, status=201)


def job(request: HttpRequest) -> HttpResponse:
    name = name_of(request)
    add(name)

    def count() -> None:
        effects = Effect.objects.using('worker')
        effects.create(name=f'{name} {effects.filter(name=name).count()}')
        connections['worker'].close()

    request.idempotency.on_commit(count)
    return JsonResponse({}, status=201)


def stream(request: HttpRequest) -> HttpResponse:
    add(name_of(request))
    return StreamingHttpResponse((f'{n}\n' for n in range(100)), content_type='text/plain')


def idle(request: HttpRequest) -> HttpResponse:
    return JsonResponse({})


urlpatterns = [path(kind, responding(kind)) for kind in RESPONSES]
urlpatterns += [path(view.__name__, view) for view in (found, optional, missing, own, parallel, changed, form, upload, job, stream, idle)]
app = get_wsgi_application()
