"""The native handlers of the service on Django."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from django.db import DatabaseError, IntegrityError, connection, models, transaction
from django.http import FileResponse, HttpRequest, HttpResponse, HttpResponseRedirect, JsonResponse
from django.http import StreamingHttpResponse
from django.shortcuts import get_object_or_404
from django.utils.deprecation import MiddlewareMixin

CSV_FILE = Path(__file__).parent.parent / "common" / "orders.csv"


class Effect(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label = "conformance"
        db_table = '"conformance"."effects"'


class Customer(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label = "conformance"
        db_table = '"conformance"."customers"'


class Refused(Exception):
    pass


class Outer(MiddlewareMixin):
    def process_exception(self, request: HttpRequest, error: Exception) -> HttpResponse | None:
        return JsonResponse({"code": "refused"}, status=409) if isinstance(error, Refused) else None

    def process_response(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        if request.path.startswith("/native/"):  # other handlers set these headers themselves
            for name in "Correlation-Id", "Token":
                response[name] = request.headers.get(name, "none")
        return response


RESPONSES = {
    "json": lambda: JsonResponse({"name": "order"}, status=201),
    "text": lambda: HttpResponse("OK", content_type="text/plain"),
    "html": lambda: HttpResponse("<h1>Thanks, Zoë</h1>"),
    "redirect": lambda: HttpResponseRedirect("/thanks", status=303),
    "empty": HttpResponse,
    "file": lambda: FileResponse(CSV_FILE.open("rb"), as_attachment=True),
    "stream": lambda: StreamingHttpResponse((f"{n}\n" for n in range(100)), "text/plain"),
}


@transaction.atomic
def write(name: str, statement: str | None = None) -> None:
    Effect.objects.create(name=name)
    if statement:
        connection.cursor().execute(statement)


def write_in_thread(name: str) -> None:
    with contextlib.closing(connection):  # each thread has its own
        write(name)


def go_on_after_errors() -> None:
    Effect.objects.create(name="order")
    for statement in "NO STATEMENT", "SELECT 1 / 0":
        with contextlib.suppress(DatabaseError):
            connection.cursor().execute(statement)
    try:
        Customer.objects.create(name="found")
    except IntegrityError:
        write(Customer.objects.get().name)


def native(request: HttpRequest, kind: str) -> HttpResponse:
    statement = request.headers.get("Statement")
    match kind:
        case "transactions":
            with contextlib.suppress(LookupError), transaction.atomic():
                write("undone")
                raise LookupError
            write("kept")
            with ThreadPoolExecutor() as threads:
                list(threads.map(write_in_thread, ["parallel"] * 3))
        case "errors":
            go_on_after_errors()
        case "job":
            write("order")
            request.idempotency.on_commit(
                lambda: connection.cursor().execute("SELECT conformance.job()")
            )
        case "upload":
            write(request.FILES["file"].read().decode())
        case "missing":
            with transaction.atomic():
                write("order")
                get_object_or_404(Customer, name="missing")
        case "refused":
            write("order")
            raise Refused
        case _:
            write("order", statement)
    return RESPONSES.get(kind, RESPONSES["json"])()
