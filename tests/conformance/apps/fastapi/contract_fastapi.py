"""Endpoints of FastAPI with the asynchronous SQLAlchemy, as people write them. tests/conformance/contract.py describes the routes."""
from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable

from fastapi import Depends, FastAPI, HTTPException, Request, Response, UploadFile
from fastapi.responses import HTMLResponse, PlainTextResponse, RedirectResponse, StreamingResponse
from pydantic import BaseModel
from sqlalchemy import func, insert, select, text
from sqlalchemy.exc import DBAPIError, IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from contract_models import Customer, Effect
from contract_responses import CONFLICT, DIGEST, DIGEST_BODY, MEDIA_BODY, PAGE
from pg_idempotency.fastapi import idempotency


def engine() -> object:
    return create_async_engine(f"postgresql+{os.environ.get('DRIVER', 'asyncpg')}://", connect_args={'host': os.environ['PGHOST']})


Session, Route = idempotency(engine(), principal=lambda request: 7)
worker = engine()
app = FastAPI()
app.router.route_class = Route


class Input(BaseModel):
    name: str


async def get_session() -> AsyncIterator[AsyncSession]:
    async with Session() as session:
        yield session


async def add(session: AsyncSession, name: str) -> None:
    session.add(Effect(name=name))
    await session.commit()


RESPONSES = {
    'text': lambda: PlainTextResponse('OK'),
    'html': lambda: HTMLResponse(PAGE),
    'redirect': lambda: RedirectResponse('/thanks', 303),
    'empty': lambda: Response(),
    'media': lambda: Response(MEDIA_BODY, 201, media_type='application/vnd.api+json'),
    'location': lambda: Response(status_code=201, headers={'Location': '/effects/7'}),
    'digest': lambda: Response(DIGEST_BODY, headers={'Content-Digest': DIGEST}, media_type='application/json'),
}


def responding(make: Callable[[], Response]) -> Callable:
    async def endpoint(body: Input, session: AsyncSession = Depends(get_session)) -> Response:
        await add(session, body.name)
        return make()
    return endpoint


for kind, make in RESPONSES.items():
    app.post(f'/{kind}', response_model=None)(responding(make))


@app.post('/json', status_code=201)
async def json(body: Input, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)
    return {'name': body.name}


@app.post('/file')
async def file(body: Input, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)
    headers = {'Content-Disposition': 'attachment; filename="effects.csv"'}
    return Response(f'name\r\n{body.name}\r\n', media_type='text/csv', headers=headers)


@app.post('/found')
async def found(body: Input, session: AsyncSession = Depends(get_session)):
    customer = Customer(name=body.name)
    session.add(customer)
    try:
        await session.commit()
    except IntegrityError:
        await session.rollback()
        customer = (await session.scalars(select(Customer).filter_by(name=body.name))).one()
    return {'id': customer.id}


@app.post('/optional', status_code=201)
async def optional(body: Input, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)
    for statement in 'NO STATEMENT', 'SELECT 1 / 0':
        try:
            await session.execute(text(statement))
        except DBAPIError:
            await session.rollback()


@app.post('/missing')
async def missing(body: Input, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)
    raise HTTPException(404)


@app.post('/own', status_code=201)
async def own(body: Input):
    try:
        async with Session.begin() as session:
            await session.execute(insert(Effect), {'name': body.name})
            raise LookupError('undo')
    except LookupError:
        pass
    async with Session.begin() as session:
        await session.execute(insert(Effect), {'name': body.name})


@app.post('/parallel', status_code=201)
async def parallel(body: Input):
    async def one():
        async with Session.begin() as session:
            await session.execute(insert(Effect), {'name': body.name})

    await asyncio.gather(one(), one(), one())


@app.post('/changed', status_code=201)
async def changed(body: Input, request: Request, session: AsyncSession = Depends(get_session)):
    body.name += '!'
    await add(session, body.name)
    if request.idempotency.attempt == 1:
        await session.execute(text(CONFLICT))


@app.post('/form')
async def form(body: Input, session: AsyncSession = Depends(get_session)):
    if not body.name:
        return HTMLResponse('<form method="post">The name is missing. <input name="name"></form>')
    await add(session, body.name)
    return RedirectResponse('/thanks', 303)


@app.post('/upload', status_code=201)
async def upload(file: UploadFile, session: AsyncSession = Depends(get_session)):
    content = await file.read()
    await add(session, content.decode())
    return {'size': len(content)}


@app.post('/job', status_code=201)
async def job(body: Input, request: Request, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)

    async def count():
        async with AsyncSession(worker) as other:
            number = await other.scalar(select(func.count()).where(Effect.name == body.name))
            await add(other, f'{body.name} {number}')

    request.idempotency.on_commit(count)


@app.post('/stream')
async def stream(body: Input, session: AsyncSession = Depends(get_session)):
    await add(session, body.name)

    async def lines():
        for number in await session.scalars(text('SELECT generate_series(0, 99)')):
            yield f'{number}\n'

    return StreamingResponse(lines(), media_type='text/plain')


@app.post('/idle')
async def idle():
    return {}
