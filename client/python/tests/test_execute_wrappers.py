"""An application adds an execute wrapper when Django connects, which can be during our own one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from django.db import connections
from django.db.backends.signals import connection_created


def of_application(execute: Callable[..., Any], *arguments: Any) -> Any:
    return execute(*arguments)


@pytest.fixture(autouse=True)
def adding_a_wrapper() -> Iterator[None]:
    def add(connection: Any, **_: object) -> None:
        connection.execute_wrappers.append(of_application)

    connections.close_all()
    connection_created.connect(add)
    yield
    connection_created.disconnect(add)
    for connection in connections.all():
        connection.execute_wrappers.clear()


def read(alias: str) -> str:
    connections[alias].cursor().execute("SELECT 1")
    return "someone"


@pytest.mark.parametrize("atomic", [True, False])
def test_wrapper_from_the_authentication_stays(start: Callable[..., Any], atomic: bool) -> None:
    service = start("django", principal=lambda _: read("default"), atomic=atomic)
    service.handle(lambda context: context.write("order"))
    assert service.post().status == 201
    assert connections["default"].execute_wrappers == [of_application]


@pytest.mark.parametrize("alias", ["default", "other"])
def test_wrapper_from_the_view_stays(start: Callable[..., Any], keyed: bool, alias: str) -> None:
    service = start("django")
    service.handle(lambda context: context.write(read(alias)))
    assert service.post(keyed).status == 201
    assert connections[alias].execute_wrappers == [of_application]
