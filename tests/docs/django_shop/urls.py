"""One view, which makes an order and adds a hook of each kind."""

from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from shop.models import Order

hooks: list[str] = []


@csrf_exempt
def create_order(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(sku=request.POST.get("sku", ""))
    transaction.on_commit(lambda: hooks.append("Django"))
    request.idempotency.on_commit(lambda: hooks.append("package"))
    return JsonResponse({"order": order.pk}, status=201)


urlpatterns = [path("orders", create_order)]
