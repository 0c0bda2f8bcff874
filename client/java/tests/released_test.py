"""A copy of the filter of 1.6 works with today's database, and the package replays its keys."""
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from java_services import BUILD, ROOT, Service, conformance_service
from rules.requests import FORM, upload
from script import ORDER, RANDOM, script, write
from trial import expect_fresh, expect_replay

OLD_FILTER = ROOT / "tests/released/1.6/client/examples/languages/AtMostOnceFilter.java"
A_FORM = {"content_type": FORM, "body": b"b=x+%C3%A9&a=2&&c&a=%F0%9F%98%80"}


def an_upload(boundary: str) -> dict[str, Any]:
    return dict(zip(("content_type", "body"), upload(boundary, b"\xff\r\n")))


@pytest.fixture(name="services", scope="module")
def old_and_new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Service, Service]]:
    folder = tmp_path_factory.mktemp("old")
    sources = OLD_FILTER, ROOT / "client/java/tests/ReleasedService.java"
    subprocess.run(["javac", "-d", folder, "-cp", f"{BUILD}:{BUILD}/*", *sources], check=True)
    with conformance_service(folder, "ReleasedService") as old:
        with conformance_service(tmp_path_factory.mktemp("new")) as new:
            yield old, new


@pytest.mark.parametrize("query", ["", "?", "?a=1&z=%20"])
@pytest.mark.parametrize(
    ("sent", "changes_in_retry"),
    [
        ({"body": b'{"b": 1.0, "a": "\\u00e9"}'}, {"body": '{"a":"é","b":1}'.encode()}),
        ({"body": b"{broken"}, {}),
        ({"body": b"\xff\0", "content_type": "image/png"}, {}),
        ({"body": b"", "method": "DELETE"}, {}),
        (A_FORM, {}),
        (A_FORM | {"content_type": f"{FORM}; charset=UTF-8"}, {}),
        (A_FORM | {"method": "PUT"}, {}),
        (A_FORM, {"headers": [("Earlier", "parameter")]}),
        (an_upload("first"), an_upload("second")),
    ],
)
def test_package_replays_the_key(
    services: tuple[Service, Service],
    query: str,
    sent: dict[str, Any],
    changes_in_retry: dict[str, Any],
) -> None:
    with services[0].trial() as old, services[1].trial() as new:
        first = old.post(script(write(), RANDOM), f"/own{query}", **sent)
        expect_fresh(first)
        same = {"key": old.key, "user": old.user} | sent | changes_in_retry
        expect_replay(new.post(ORDER, f"/own{query}", **same), first)
        new.expect_effects("order")


@pytest.mark.parametrize("route", ["missing", "redirect", "page"])
def test_package_replays_the_response(services: tuple[Service, Service], route: str) -> None:
    with services[0].trial() as old, services[1].trial() as new:
        first = old.post(ORDER, f"/servlet/{route}")
        replay = new.post(ORDER, f"/servlet/{route}", key=old.key, user=old.user)
        expect_replay(replay, first)
        for name in "Location", "Content-Type":
            assert replay.header(name) == first.header(name)
