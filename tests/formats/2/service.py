"""Redirects, forms, uploads and steps in Flask."""

from flask import Flask, Response, render_template_string, request
from pg_idempotency import forms, in_steps
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: "flask",
    transaction_without_key=False,
)
forms.pages["idempotency_key_reuse"] = "<h1>Sent before</h1>"


def insert(name: str) -> int:
    with Session.begin() as session:
        statement = text("INSERT INTO effects (name) VALUES (:name) RETURNING id")
        return session.scalar(statement, {"name": name})


@app.get("/form")
def show_form() -> str:
    return render_template_string('<form method="post">{{ idempotency_field() }}</form>')


@app.post("/redirect")
def create_and_redirect() -> Response:
    request.idempotency.on_commit(lambda: print("committed", flush=True))
    return Response("", 303, {"Location": f"/effects/{insert('flask redirect')}"})


@app.post("/form")
def submit_form() -> str:
    return f"<p>{insert('flask form')}</p>"


@app.post("/upload")
def upload() -> Response:
    size = len(request.files["file"].read())
    return Response(f"{insert('flask upload')} {size}", 201, mimetype="text/plain")


@app.post("/steps")
@in_steps
def pay() -> Response:
    step, key = request.idempotency.step, request.idempotency.key

    def reserve() -> str:
        insert("flask reserve")
        return str(key("charge"))

    reserved = step("reserve", reserve)
    if request.headers.get("Bank") == "down":
        raise ConnectionError("the bank is down")
    step("finish", lambda: insert("flask finish"))
    is_same = str(reserved == str(key("charge"))).lower()
    return Response(f"same key: {is_same}", 201, mimetype="text/plain")
