"""The native handlers of the service on Flask, and the form for ../../forms.sh."""

import os
from concurrent.futures import ThreadPoolExecutor

from flask import Flask, Response, abort, g, redirect, render_template_string, request, send_file
from native_models import CSV_FILE, RULES, Customer, go_on_after_errors, write, write_and_roll_back
from sqlalchemy import create_engine, text
from sqlalchemy.orm import scoped_session

from pg_idempotency.flask import idempotency

app = Flask(__name__)
engine = create_engine("postgresql+psycopg2://")
Session = idempotency(
    app,
    engine,
    principal=lambda request: request.headers.get("User", "browser"),
    routes=RULES,
    atomic=True,
)
db = scoped_session(Session)

RESPONSES = {
    "json": lambda: ({"name": "order"}, 201),
    "text": lambda: Response("OK", mimetype="text/plain"),
    "html": lambda: "<h1>Thanks, Zoë</h1>",
    "redirect": lambda: redirect("/thanks", 303),
    "empty": lambda: "",
    "file": lambda: send_file(CSV_FILE, as_attachment=True),
    "stream": lambda: Response((f"{n}\n" for n in range(100)), mimetype="text/plain"),
    "missing": lambda: abort(404),
    "refused": lambda: abort(409),
}
app.register_error_handler(409, lambda error: ({"code": "refused"}, 409))
app.teardown_appcontext(lambda error: db.remove())


@app.before_request
def read_like_an_authentication() -> None:
    g.customer = db.query(Customer.name).scalar()


@app.after_request
def copy_headers(response: Response) -> Response:
    for name in "Correlation-Id", "Token":
        response.headers[name] = request.headers.get(name, "none")
    return response


def write_in_new_session(name: str) -> None:
    with Session() as session:
        write(session, name)


def run_job() -> None:
    with engine.begin() as connection:
        connection.execute(text("SELECT conformance.job()"))


@app.route("/native/<kind>", methods=["GET", "POST", "PUT", "DELETE"])
@app.post("/native/own/<kind>")
def native(kind: str) -> object:
    statement = request.headers.get("Statement")
    match kind:
        case "transactions":
            with Session() as session:
                write_and_roll_back(session)
            write_in_new_session("kept")
            with ThreadPoolExecutor() as threads:
                list(threads.map(write_in_new_session, ["parallel"] * 3))
        case "errors":
            go_on_after_errors(db)
        case "job":
            write(db, "order")
            request.idempotency.on_commit(run_job)
        case "upload":
            write(db, request.files["file"].read().decode())
        case _:
            write(db, "order", statement)
    return RESPONSES.get(kind, RESPONSES["json"])()


@app.get("/form")
def form() -> str:
    return render_template_string(os.environ["FORM"])


@app.post("/form")
def save() -> object:
    write(db, request.form["sku"])
    return redirect("/thanks")


@app.get("/thanks")
def thanks() -> str:
    return "Thank you."
