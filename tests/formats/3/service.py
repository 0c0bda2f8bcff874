"""Tenants, guests, binary bodies, forms, uploads and steps in Flask."""

from flask import Flask, Response, request
from pg_idempotency import in_steps
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: request.headers.get("User"),
    guest=lambda request: request.headers.get("Cart"),
    tenant=lambda request: request.headers.get("Tenant"),
    routes={"POST /events": {"ignored_fields": ["/sent_at"], "ttl": "30 days"}},
    transaction_without_key=False,
)


def insert(name: str) -> int:
    with Session.begin() as session:
        statement = text("INSERT INTO effects (name) VALUES (:name) RETURNING id")
        return session.scalar(statement, {"name": f"flask {name}"})


@app.post("/orders")
@app.post("/events")
def create_order() -> tuple[dict[str, int], int]:
    return {"number": insert("order"), "version": 1}, 201


@app.post("/sold-out")
def refuse() -> tuple[dict[str, str], int]:
    return {"code": "sold_out"}, 409


@app.post("/image")
def draw() -> Response:
    headers = {"Content-Disposition": f'attachment; filename="{insert("image")}.png"'}
    return Response(b"\x89\x00\xff", 200, headers, mimetype="image/png")


@app.post("/form")
def submit_form() -> str:
    return f"<p>{insert('form')}</p>"


@app.post("/redirect")
def create_and_redirect() -> Response:
    return Response("", 303, {"Location": f"/effects/{insert('redirect')}"})


@app.post("/upload")
def upload() -> Response:
    size = len(request.files["file"].read())
    return Response(f"{insert('upload')} {size}", 201, mimetype="text/plain")


@app.post("/steps")
@in_steps
def pay() -> Response:
    step, key = request.idempotency.step, request.idempotency.key

    def reserve() -> str:
        insert("reserve")
        return str(key("charge"))

    reserved = step("reserve", reserve)
    if request.headers.get("Bank") == "down":
        raise ConnectionError("the bank is down")
    step("finish", lambda: insert("finish"))
    is_same = str(reserved == str(key("charge"))).lower()
    return Response(f"same key: {is_same}", 201, mimetype="text/plain")
