"""A Flask service that seals its rows, and sends the status in the header Reply."""

from flask import Flask, request
from pg_idempotency import in_steps
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: request.headers.get("User"),
    guest=lambda request: request.headers.get("Cart"),
    routes={"/orders": {"replay_cookies": ["basket"]}, "/steps": {"atomic": True}},
)


def insert(name: str) -> int:
    with Session.begin() as session:
        statement = text("INSERT INTO effects (name) VALUES (:name) RETURNING id")
        return session.scalar(statement, {"name": name})


@app.post("/preview")
def preview() -> str:
    return "<p>5</p>"


@app.post("/steps")
@in_steps
def book() -> tuple[str, int]:
    seat = request.idempotency.step("reserve", lambda: insert("reserve"))
    if request.headers["Bank"] == "down":
        return "", 502
    request.idempotency.step("finish", lambda: insert("finish"))
    return f"seat {seat}", 201


@app.post("/old")
@app.post("/orders")
@app.post("/payments")
def write() -> tuple[dict[str, object], int, dict[str, str]]:
    number = insert(request.path)
    headers = {"Location": "/orders", "Authorization": f"Bearer {number}"}
    if request.path == "/orders":
        headers["Set-Cookie"] = f"basket={number}"
    lines = ["A-1 x2"] * int(request.headers.get("Lines", 1))
    return {"version": number, "lines": lines}, int(request.headers["Reply"]), headers
