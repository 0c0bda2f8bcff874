"""protect() serves all routes of an application, and can get the principal from a dependency."""

import asyncio
import types

import fastapi
import pytest
import services
import sqlalchemy
from database import effects, insert, new_key, sql, stored_keys
from fastapi import APIRouter, Depends, Header, HTTPException
from fastapi.responses import JSONResponse
from fastapi.routing import APIRoute

import pg_idempotency.fastapi
from pg_idempotency._base.keys import principal_id

ADA, BOB = {"Token": "ada"}, {"Token": "bob"}


@pytest.fixture(params=["fastapi", "fastapi-async"])
def kind(request):
    return request.param


@pytest.fixture
def shop(service):
    """An application that does not use the package yet. Its router has POST /api/orders."""
    service.app, service.path, service.router = fastapi.FastAPI(), "/api", APIRouter()
    service.tokens = {"ada", "bob"}

    def current_user(token: str = Header()):
        if token not in service.tokens:
            raise HTTPException(401)
        return types.SimpleNamespace(id=token, seen=new_key())

    def protect(principal=Depends(current_user), **options):
        engine = getattr(service, "async_engine", service.engine)
        pg_idempotency.fastapi.protect(service.app, engine, principal, **options)

    service.current_user, service.protect = current_user, protect
    service.order = service.endpoint_of(lambda context: context.write(new_key()))
    service.router.post("/orders", dependencies=[Depends(current_user)])(service.order)
    service.include = lambda **more: service.app.include_router(
        service.router, prefix="/api", **more
    )
    return service


def replays(shop, *headers, name="orders"):
    key = new_key()
    responses = [shop.post(key, name=name, headers=one) for one in headers]
    assert {response.status for response in responses} == {201}
    return [response.is_replay for response in responses]


def test_router_that_is_included_before(shop):
    shop.include()
    shop.protect()
    assert (replays(shop, ADA, ADA), len(effects())) == ([False, True], 1)
    assert sql("SELECT principal_id::text FROM idempotency_keys") == [principal_id("ada")]


def test_router_that_is_included_after_the_first_request(shop):
    shop.protect()
    assert shop.post(name="orders").status == 404
    shop.include()
    assert replays(shop, ADA, ADA) == [False, True]


def test_mounted_application(shop):
    inner = fastapi.FastAPI()
    inner.include_router(shop.router)
    shop.app.mount("/api", inner)
    shop.protect()
    assert replays(shop, ADA, ADA) == [False, True]


def test_router_keeps_its_class_and_its_dependencies(shop):
    calls = []

    class Traced(APIRoute):
        def get_route_handler(self):
            handler = super().get_route_handler()

            async def traced(request):
                calls.append("class")
                return await handler(request)

            return traced

    shop.router = APIRouter(route_class=Traced)
    shop.router.post("/orders")(shop.order)
    shop.include(dependencies=[Depends(lambda: calls.append("dependency"))])
    shop.protect()
    assert (replays(shop, ADA, ADA), calls) == ([False, True], ["class", "dependency"])


def test_route_with_our_class_claims_its_key_once(shop, caplog):
    engine = getattr(shop, "async_engine", shop.engine)
    shop.router = APIRouter(route_class=pg_idempotency.fastapi.idempotency(engine, lambda _: 1)[1])
    shop.router.post("/orders")(shop.order)
    shop.include()
    shop.protect()
    assert (replays(shop, ADA, ADA), caplog.messages) == ([False, True], [])


def test_other_application_with_the_same_router_is_left_alone(shop):
    shop.router.post("/plain", status_code=201)(lambda: {})
    shop.include()
    shop.protect()
    assert replays(shop, ADA, ADA, name="plain") == [False, True]
    shop.app = fastapi.FastAPI()
    shop.include()
    assert replays(shop, ADA, ADA, name="plain") == [False, False]


def test_wrong_method_gets_a_405(shop, caplog):
    shop.include()
    shop.protect()
    assert (shop.post(name="orders", headers=ADA, method="PUT").status, caplog.text) == (405, "")


def test_key_for_a_route_of_starlette_gets_a_warning(shop, kind, caplog):
    name = kind  # each route gets only one warning
    shop.app.add_route(f"/api/{name}", lambda request: JSONResponse({}, 201), methods=["POST"])
    shop.protect()
    assert replays(shop, ADA, ADA, name=name) == [False, False]
    assert "has no effect" in caplog.text


def test_request_without_a_key_has_no_transaction(shop):
    refuse = shop.endpoint_of(lambda context: context.write("attempt") or services.Response(403))
    shop.app.post("/api/login")(refuse)
    shop.protect()
    assert (shop.post(False, name="login").status, effects()) == (403, ["attempt"])


def test_users_with_the_same_key_get_their_own_responses(shop):
    shop.include()
    shop.protect()
    assert replays(shop, ADA, BOB) == [False, False]


@pytest.mark.parametrize("headers, status", [(ADA, 401), ({}, 422)], ids=["revoked", "missing"])
def test_request_without_valid_credentials_gets_no_replay(shop, headers, status):
    shop.include()
    shop.protect()
    key = new_key()
    assert shop.post(key, name="orders", headers=ADA).status == 201
    shop.tokens.clear()
    assert shop.post(key, name="orders", headers=headers).status == status


def test_public_route_runs_if_the_dependency_refuses(shop):
    shop.app.post("/api/signup")(shop.order)
    shop.protect()
    assert (shop.post(name="signup").status, stored_keys()) == (201, 0)


@pytest.mark.parametrize("status", [429, 503])
def test_failure_of_the_dependency_is_not_taken_for_an_anonymous_request(shop, status):
    def unavailable():
        raise HTTPException(status)

    shop.include()
    shop.protect(Depends(unavailable))
    assert (shop.post(name="orders", headers=ADA).status, shop.runs) == (status, 0)


def test_dependency_that_returns_no_id_is_an_error(shop, caplog):
    shop.include()
    shop.protect(Depends(lambda: {"sub": "ada", "exp": 1}))
    assert (shop.post(name="orders", headers=ADA).status, shop.runs) == (500, 0)
    assert "returned a dict" in caplog.text


def test_dependency_can_be_overridden(shop):
    shop.include()
    shop.protect()
    shop.app.dependency_overrides[shop.current_user] = lambda: "tester"
    assert replays(shop, {}, {}) == [False, True]


def test_tenant_can_come_from_the_path(shop):
    shop.app.post("/api/{team}/orders")(shop.order)
    shop.protect(tenant=Depends(lambda team: team))
    key = new_key()
    responses = [shop.post(key, name=f"{team}/orders", headers=ADA) for team in "aba"]
    assert [(one.status, one.is_replay) for one in responses] == [(201, 0), (201, 0), (201, 1)]


def test_burst_with_a_dependency_as_principal(start):
    """The dependency holds a connection between threads, and there are more requests than those."""
    shop = start("fastapi", engine_options={"pool_size": 2, "max_overflow": 0})
    shop.app = fastapi.FastAPI()

    def get_session():
        with shop.session() as session:
            yield session

    def find_user(session=Depends(get_session)):
        return session.execute(sqlalchemy.text("SELECT 7 AS id")).one()

    def get_current_user(user=Depends(find_user)):
        return user

    @shop.app.post("/orders", status_code=201, dependencies=[Depends(get_current_user)])
    def order(session=Depends(get_session)):
        session.execute(sqlalchemy.text(insert(new_key())))
        session.commit()

    pg_idempotency.fastapi.protect(shop.app, shop.engine, principal=Depends(get_current_user))

    async def burst():
        keys = [{"Idempotency-Key": new_key()} for _ in range(60)]
        calls = [shop.call("POST", "/orders", key, services.parts_of(b"")) for key in keys]
        return {status for status, _, _ in await asyncio.gather(*calls)}

    assert (shop.wait_for(burst()), stored_keys()) == ({201}, 60)
