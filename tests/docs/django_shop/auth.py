"""The function that the README names in IDEMPOTENCY_PRINCIPAL."""

from typing import Optional

from django.http import HttpRequest


def get_user(request: HttpRequest) -> Optional[int]:
    return 42 if request.headers.get("Authorization") == "Bearer secret" else None
