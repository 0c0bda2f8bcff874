"""The orders API on FastAPI with the asynchronous SQLAlchemy on asyncpg. Started by tests/conformance/run.sh with uvicorn."""
import hashlib
import os
import secrets
import uuid

from fastapi import APIRouter, Depends, FastAPI, Header, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, conint, constr
from sqlalchemy import select, text
from sqlalchemy.ext.asyncio import create_async_engine
from starlette.exceptions import HTTPException

import rules
from models import Note, Order, Principal, Token
from pg_idempotency.fastapi import idempotency

# asyncpg reads the environment variables of libpq.
engine = create_async_engine('postgresql+asyncpg://', pool_size=32, connect_args={'host': os.environ['PGHOST']})
Session, Route = idempotency(engine, principal=lambda request: request.state.user_id)
app = FastAPI()
orders = APIRouter(prefix='/api/v1', route_class=Route)
others = APIRouter()  # the header Idempotency-Key has no effect here


class OrderInput(BaseModel):
    sku: constr(min_length=1)
    quantity: conint(ge=1, lt=2**31)


class NoteInput(BaseModel):
    text: str


async def get_session():
    async with Session() as session:
        yield session


async def find_order(order_id: str, request: Request, session=Depends(get_session)):
    query = select(Order).filter_by(id=rules.uuid_of(order_id), principal_id=request.state.user_id).with_for_update()
    order = (await session.scalars(query)).first()
    if order is None:
        raise rules.not_found()
    return order


@orders.get('/orders')
async def list_orders(request: Request, session=Depends(get_session)):
    query = select(Order).filter_by(principal_id=request.state.user_id).order_by(Order.created_at, Order.id)
    return {'orders': [order.document() for order in await session.scalars(query)]}


@orders.post('/orders', status_code=201)
async def create_order(body: OrderInput, request: Request, demo_behaviour: str = Header(None), session=Depends(get_session)):
    rules.check_stock(body.sku)
    order = Order(principal_id=request.state.user_id, **body.dict())
    session.add(order)
    await session.flush()
    statement = rules.demo_statement(demo_behaviour, request.idempotency.attempt)
    if statement:
        await session.execute(text(statement))
    await session.commit()
    return order.document()


def require_if_match(if_match: str = Header(None)):
    rules.require_if_match(if_match)
    return if_match


@orders.put('/orders/{order_id}')
async def replace_order(body: OrderInput, if_match=Depends(require_if_match), order=Depends(find_order), session=Depends(get_session)):
    rules.check_version(if_match, order.version)
    order.sku, order.quantity, order.version = body.sku, body.quantity, order.version + 1
    await session.commit()
    return order.document()


@orders.delete('/orders/{order_id}', status_code=204, response_class=Response)
async def delete_order(order=Depends(find_order), session=Depends(get_session)):
    await session.delete(order)
    await session.commit()


@orders.post('/tokens', status_code=201)
async def create_token(request: Request):
    secret = secrets.token_hex()
    async with Session.begin() as session:
        token = Token(id=uuid.uuid4(), principal_id=request.state.user_id, secret_sha256=hashlib.sha256(secret.encode()).digest())
        session.add(token)
    request.idempotency.one_time_secret()
    return {'id': token.id, 'secret': secret}


@others.post('/api/v1/notes', status_code=201)
async def create_note(body: NoteInput, request: Request, session=Depends(get_session)):
    note = Note(principal_id=request.state.user_id, text=body.text)
    session.add(note)
    await session.commit()
    return {'id': note.id, 'text': note.text}


@others.get('/health')
async def health():
    return {'status': 'ok'}


app.include_router(orders)
app.include_router(others)


@app.middleware('http')
async def authenticate(request, call_next):
    correlation_id = request.headers.get('Correlation-Id')
    if correlation_id is None:
        correlation_id = str(uuid.uuid4())
        request.scope['headers'] = [*request.scope['headers'], (b'correlation-id', correlation_id.encode())]
    response = await refusal(Request(request.scope, request.receive)) or await call_next(request)
    response.headers['Correlation-Id'] = correlation_id
    return response


async def refusal(request):
    if int(request.headers.get('Content-Length', 0)) > rules.BODY_LIMIT:
        async for _ in request.stream():  # the client reads the response after it has sent everything
            pass
        return await problem(request, rules.Problem(413, 'content_too_large', 'The body is too large.'))
    async with Session() as session:
        principal = await session.get(Principal, rules.bearer_of(request.headers.get('Authorization')))
    if principal is None and request.url.path != '/health':
        return await problem(request, rules.Problem(401, 'unauthorized', 'Send Authorization: Bearer with the id of a principal.'))
    request.state.user_id = principal and principal.id


@app.exception_handler(rules.Problem)
async def problem(request, error):
    return JSONResponse(error.document(request.headers['Correlation-Id']), error.status, media_type='application/problem+json')


@app.exception_handler(RequestValidationError)
async def validation_problem(request, error):
    if any('json' in one['type'] for one in error.errors()):
        return await problem(request, rules.Problem(400, 'invalid_json', 'The body is not JSON.'))
    return await problem(request, rules.invalid(*('#/' + '/'.join(map(str, one['loc'][1:])) for one in error.errors())))


@app.exception_handler(HTTPException)
async def http_problem(request, error):
    response = await problem(request, rules.Problem(error.status_code, error.detail.lower().replace(' ', '_'), error.detail))
    response.headers.update(error.headers or {})
    return response
