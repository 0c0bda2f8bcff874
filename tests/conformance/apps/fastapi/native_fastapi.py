"""The native handlers of the service on FastAPI, and the way in which it connects."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable

from fastapi import (
    Depends,
    FastAPI,
    Header,
    HTTPException,
    Request,
    Response,
    UploadFile,
    responses,
)
from native_models import CSV_FILE, RULES, Customer, go_on_after_errors, write, write_and_roll_back
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from pg_idempotency.fastapi import idempotency

HAS_POOLER = bool(os.environ.get("POOLER"))
CONNECT_ARGS = {"host": os.environ["PGHOST"]}
if HAS_POOLER:  # a prepared statement does not outlast its transaction there
    CONNECT_ARGS |= {"statement_cache_size": 0, "prepared_statement_cache_size": 0}

RESPONSES = {
    "json": lambda: {"name": "order"},
    "text": lambda: responses.PlainTextResponse("OK"),
    "html": lambda: responses.HTMLResponse("<h1>Thanks, Zoë</h1>"),
    "redirect": lambda: responses.RedirectResponse("/thanks", 303),
    "empty": Response,
    "file": lambda: responses.FileResponse(CSV_FILE, filename="orders.csv"),
}
ERRORS = {"missing": 404, "refused": 409}

app = FastAPI()
app.add_exception_handler(409, lambda *_: responses.JSONResponse({"code": "refused"}, 409))
engine = create_async_engine("postgresql+asyncpg://", connect_args=CONNECT_ARGS)
Session, app.router.route_class = idempotency(
    engine, principal=lambda request: request.headers.get("User"), routes=RULES, atomic=True
)


async def get_session() -> AsyncIterator[AsyncSession]:
    async with Session() as session:
        yield session


SESSION = Depends(get_session)


@app.middleware("http")
async def around_request(request: Request, call_next: Callable) -> Response:
    async with Session() as session:
        await session.get(Customer, "found")  # like an authentication
    response = await call_next(request)
    for name in "Correlation-Id", "Token":
        response.headers[name] = request.headers.get(name, "none")
    return response


@app.post("/transactions", status_code=201)
async def transactions() -> None:
    async def in_new_session(work: Callable, *arguments: str) -> None:
        async with Session() as session:
            await session.run_sync(work, *arguments)

    await in_new_session(write_and_roll_back)
    await in_new_session(write, "kept")
    await asyncio.gather(*(in_new_session(write, "parallel") for _ in range(3)))


@app.post("/errors", status_code=201)
async def errors(db: AsyncSession = SESSION) -> None:
    await db.run_sync(go_on_after_errors)


@app.post("/job", status_code=201)
async def job(request: Request, db: AsyncSession = SESSION) -> None:
    async def run() -> None:
        async with engine.begin() as connection:
            await connection.execute(text("SELECT conformance.job()"))

    await db.run_sync(write, "order")
    request.idempotency.on_commit(run)


@app.post("/upload", status_code=201)
async def upload(file: UploadFile, db: AsyncSession = SESSION) -> None:
    await db.run_sync(write, (await file.read()).decode())


@app.post("/stream")
@app.post("/own/stream")
async def stream(statement: str = Header(""), db: AsyncSession = SESSION) -> Response:
    async def lines() -> AsyncIterator[str]:
        for number in await db.scalars(text("SELECT generate_series(0, 99)")):
            yield f"{number}\n"

    await db.run_sync(write, "order", statement)
    return responses.StreamingResponse(lines(), media_type="text/plain")


@app.api_route("/{kind}", methods=["GET", "POST", "PUT", "DELETE"], status_code=201)
@app.post("/own/{kind}", status_code=201)
async def respond(kind: str, statement: str = Header(""), db: AsyncSession = SESSION) -> object:
    await db.run_sync(write, "order", statement)
    if kind in ERRORS:
        raise HTTPException(ERRORS[kind])
    return RESPONSES.get(kind, RESPONSES["json"])()
