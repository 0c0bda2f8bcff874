"""The service in FastAPI. ../services.py describes its routes and its variables."""

import json
import os
from pathlib import Path
from typing import Any

from fastapi import FastAPI
from fastapi.responses import JSONResponse
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import sessionmaker

WAY = os.environ["WAY"]

app = FastAPI()
engine = create_async_engine("postgresql+asyncpg://", pool_size=int(os.environ["CONNECTIONS"]))
if WAY == "no key":
    sessions = sessionmaker(engine, class_=AsyncSession)
else:
    from pg_idempotency.fastapi import idempotency

    sessions, app.router.route_class = idempotency(
        engine,
        principal=lambda request: request.headers["user"],
        atomic=WAY != "own commits",
    )


def add_route(name: str, statements: list[str], response: str) -> None:
    texts = [text(sql.replace("$1", ":sku")) for sql in statements]
    orders = json.loads(response)

    @app.post(f"/transaction/{name}")
    async def create(order: dict[str, Any]) -> JSONResponse:
        async with sessions.begin() as session:
            for sql in texts:
                await session.execute(sql, {"sku": order["sku"]})
        return JSONResponse(orders, status_code=201)


for handler in json.loads(Path(os.environ["HANDLERS"]).read_text()):
    add_route(**handler)
