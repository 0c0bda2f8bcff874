"""Compares the rows of forms and entities with and without a key. Members.java has the handlers.

Where a key changes the rows, the log must give a remedy, and that remedy must work.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from java_services import BUILD, forget_warnings, serving
from trial import Trial, expect_fresh, new_key

VIEWS = ["interceptor", "filter", "nothing"]
PLAIN_OBJECT = "Bind onto a plain object, and change the entity in the method."
SETTINGS = [
    "--spring.profiles.active=jpa,members",
    "--spring.jpa.open-in-view=false",
    "--logging.level.pgidempotency.aspects=error",
    "--logging.level.pgidempotency.propagation=error",
]
TABLES = """
    CREATE TABLE public.items (id uuid PRIMARY KEY, name text, version int);
    CREATE TABLE public.members (id int, name text, version int, home jsonb, office jsonb);
    CREATE TABLE public.member_tags (member int, tags text);
    GRANT ALL ON items, members, member_tags TO service"""
RESET = """
    DELETE FROM items;
    DELETE FROM members;
    DELETE FROM member_tags;
    INSERT INTO members VALUES (1, 'old', 0);
    INSERT INTO member_tags VALUES (1, 'old')"""
CHANGED_ROWS = """
    SELECT ARRAY(SELECT concat_ws(' ', name, 'v' || version) FROM members WHERE version > 0)
        || ARRAY(SELECT 'tag ' || tags FROM member_tags WHERE tags <> 'old')
        || ARRAY(SELECT 'no tags' WHERE NOT EXISTS (TABLE member_tags))
        || ARRAY(SELECT name FROM items ORDER BY 1)"""


@dataclass
class Outcome:
    status: int
    rows: list[str]
    value: Any = None


class Route:
    def __init__(self, t: Trial, view: str, handler: str) -> None:
        self.t = t
        self.path = f"/{view}/member/{handler}"
        forget_warnings(t)
        self.first_log_line = len(t.log_lines())

    def with_key(self, form: str = "") -> Outcome:
        return self._post(form, new_key())

    def without_key(self, form: str = "") -> Outcome:
        return self._post(form, "")

    def either_way(self, form: str = "") -> Outcome:
        outcome = self.without_key(form)
        assert self.with_key(form) == outcome
        return outcome

    def log(self) -> str:
        name = re.sub(r"[^/]{20,}", "*", self.path)  # a warning takes such a segment for an id
        starts = f"POST {name} ", f"POST {self.path}:"
        lines = self.t.log_lines()[self.first_log_line :]
        return "\n".join(line for line in lines if any(start in line for start in starts))

    def _post(self, form: str, key: str) -> Outcome:
        self.t.execute(RESET)
        content_type = "application/x-www-form-urlencoded"
        response = self.t.post(
            "", self.path, key=key, body=form.encode(), content_type=content_type
        )
        self.t.post("", "/later", key="")  # waits until the first request has ended
        value = response.json().get("value") if response.body else None
        return Outcome(response.status, self.t.value(CHANGED_ROWS), value)


@pytest.fixture(name="t", scope="module")
def trial(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Trial]:
    arguments = "-cp", f"{BUILD}/boot:{BUILD}/boot/*", "atomic.AtomicService", *SETTINGS
    with serving(tmp_path_factory.mktemp("members"), *arguments) as service, service.trial() as t:
        t.execute(TABLES)
        yield t
        t.execute("DROP TABLE items, members, member_tags")


FORMS = [(view, "simple") for view in VIEWS] + [("interceptor", "proxy"), ("filter", "proxy")]


@pytest.mark.parametrize(("view", "steps"), FORMS)
def test_remedy_for_a_rejected_form(t: Trial, view: str, steps: str) -> None:
    route = Route(t, view, f"form/{steps}")
    assert route.without_key("name=bad") == Outcome(303, [])
    assert route.with_key("name=bad") == Outcome(303, ["bad v1"])
    assert PLAIN_OBJECT in route.log()

    repaired = Route(t, view, f"plain_form/{steps}")
    assert repaired.either_way("name=bad") == Outcome(200, [])
    assert repaired.log() == ""


@pytest.mark.parametrize(("view", "steps"), FORMS)
@pytest.mark.parametrize("handler", ["form", "checked"])
def test_valid_form_is_saved(t: Trial, handler: str, view: str, steps: str) -> None:
    route = Route(t, view, f"{handler}/{steps}")
    assert route.either_way("name=good") == Outcome(200, ["good v1"])


@pytest.mark.parametrize("field", ["tags", "tags[0]"])
def test_valid_form_saves_its_collection(t: Trial, field: str) -> None:
    route = Route(t, "interceptor", "form/simple")
    assert route.either_way(f"name=good&{field}=new") == Outcome(200, ["good v1", "tag new"])


@pytest.mark.parametrize("field", ["tags", "tags[0]"])
@pytest.mark.parametrize("step", ["collection", "rejection_query"])
def test_rejected_form_with_a_collection_is_never_half_saved(
    t: Trial, step: str, field: str
) -> None:
    route = Route(t, "interceptor", f"form/{step}")
    assert route.without_key(f"name=bad&{field}=new") == Outcome(303, [])
    assert route.with_key(f"name=bad&{field}=new") == Outcome(303, ["bad v1", "tag new"])
    assert PLAIN_OBJECT in route.log()


@pytest.mark.parametrize("entity", ["simple", "proxy", "read_only"])
@pytest.mark.parametrize("audit", ["validator_audit", "rejection_audit", "last_audit"])
def test_write_beside_a_rejected_form_is_kept(t: Trial, audit: str, entity: str) -> None:
    assert audit in Route(t, "interceptor", f"form/{audit},{entity}").either_way("name=bad").rows


def test_earlier_write_saves_a_rejected_form_with_a_warning(t: Trial) -> None:
    route = Route(t, "interceptor", "form/first_audit")
    assert route.without_key("name=bad").rows == ["first_audit"]
    assert route.with_key("name=bad").rows == ["bad v1", "first_audit"]
    assert PLAIN_OBJECT in route.log()


@pytest.mark.parametrize(
    ("step", "row"),
    [("validator_saves", "bad v1"), ("validator_locks", "locked v1"), ("save_draft", "bad v1")],
)
def test_intended_save_of_a_rejected_form_is_kept(t: Trial, step: str, row: str) -> None:
    assert Route(t, "interceptor", f"form/{step}").either_way("name=bad") == Outcome(303, [row])


def test_entity_beside_a_rejected_form_is_saved(t: Trial) -> None:
    route = Route(t, "interceptor", "pin/simple")
    assert route.either_way("name=1234") == Outcome(303, ["locked v1"])


@pytest.mark.parametrize("view", VIEWS)
@pytest.mark.parametrize("step", ["first_audit", "aspect_audit", "last_audit", "last_rename"])
def test_write_around_the_method_is_kept(t: Trial, step: str, view: str) -> None:
    rows = ["renamed v1" if step == "last_rename" else step]
    assert Route(t, view, f"run/{step}").either_way() == Outcome(200, rows, 0)


@pytest.mark.parametrize("view", VIEWS)
def test_success_is_not_sent_without_a_fallbacks_entity(t: Trial, view: str) -> None:
    route = Route(t, view, "run/fallback")
    assert route.without_key() == Outcome(200, ["fallback"])
    assert route.with_key() == Outcome(500, [])


def test_only_a_key_allows_lazy_loading_without_open_in_view(t: Trial) -> None:
    route = Route(t, "nothing", "run/lazy")
    assert route.without_key().status == 500
    assert route.with_key() == Outcome(200, [], 1)


def test_remedy_for_a_rejected_form_without_open_in_view(t: Trial) -> None:
    route = Route(t, "nothing", "checked/rejection")
    assert route.without_key("name=bad") == Outcome(200, [])
    assert route.with_key("name=bad") == Outcome(200, ["bad v1"])
    assert PLAIN_OBJECT in route.log()

    repaired = Route(t, "nothing", "plain_form/unique")
    assert repaired.either_way("name=bad") == Outcome(200, [])
    assert repaired.either_way("name=good") == Outcome(200, ["good v1"])
    assert repaired.log() == ""


@pytest.mark.parametrize("view", VIEWS)
def test_remedy_for_a_validator_that_finds_its_own_form(t: Trial, view: str) -> None:
    route = Route(t, view, "form/unique")
    assert route.with_key("name=good") == Outcome(303, ["good v1"])
    assert PLAIN_OBJECT in route.log()

    repaired = Route(t, view, "plain_form/unique")
    assert repaired.either_way("name=good") == route.without_key("name=good")
    assert repaired.log() == ""


def test_query_before_the_method_sees_an_earlier_write(t: Trial) -> None:
    route = Route(t, "interceptor", "form/find_or_create")
    assert route.either_way("name=good") == Outcome(200, ["good v1", "twin"])


def test_remedy_for_a_masked_field_behind_the_view_filter(t: Trial) -> None:
    route = Route(t, "filter", "run/masked_entity")
    assert route.with_key() == Outcome(200, ["*** v1"], "***")
    assert "change a copy instead" in route.log()

    repaired = Route(t, "filter", "run/masked_copy")
    assert repaired.either_way() == route.without_key() == Outcome(200, [], "***")
    assert repaired.log() == ""


def test_remedy_for_the_stale_version_of_a_json_column(t: Trial) -> None:
    route = Route(t, "interceptor", "run/json_without_equals")
    assert route.with_key() == Outcome(200, ["old v3"], 1)
    assert "A JSON or converted value must equal its reloaded copy" in route.log()

    repaired = Route(t, "interceptor", "run/json_with_equals")
    assert repaired.either_way() == route.without_key() == Outcome(200, ["old v1"], 1)
    assert repaired.log() == ""


def test_remedy_for_a_listener_without_its_tenant(t: Trial) -> None:
    route = Route(t, "interceptor", "run/tenant_in_thread")
    assert route.with_key() == Outcome(200, ["default"], 0)
    assert "Pass thread-local values like a tenant in the event" in route.log()

    repaired = Route(t, "interceptor", "run/tenant_in_event")
    assert repaired.either_way() == route.without_key() == Outcome(200, ["acme"], 0)


@pytest.mark.parametrize("view", ["interceptor", "nothing"])
def test_remedy_for_a_getter_that_assigns_a_default(t: Trial, view: str) -> None:
    route = Route(t, view, "run/assigned_default")
    assert route.with_key() == Outcome(500, [])
    assert "atomic.Members$Member.name" in route.log()
    assert "return the default without assigning it" in route.log()

    repaired = Route(t, view, "run/returned_default")
    assert repaired.either_way() == route.without_key() == Outcome(200, ["v1"], "anonymous")
    assert repaired.log() == ""


@pytest.mark.parametrize(
    ("handler", "topic"),
    [
        ("form/simple", "forms"),
        ("run/last_audit", "entities"),
        ("run/tenant_in_event", "listeners"),
    ],
)
def test_healthy_route_is_warned_once_with_a_way_out(t: Trial, handler: str, topic: str) -> None:
    route = Route(t, "interceptor", handler)
    for _ in range(2):
        route.either_way("name=good")
    [warning] = route.log().splitlines()
    assert f" pgidempotency.{topic} " in warning
    assert "Ignore this warning if" in warning
    assert f"set logging.level.pgidempotency.{topic}=error" in warning


def test_warning_comes_once_per_handler_not_once_per_path(t: Trial) -> None:
    paths = "form/tea", "form/coffee", "checked/tea", "checked/coffee"
    routes = [Route(t, "interceptor", path) for path in paths]
    for route in routes:
        assert route.with_key("name=good").status == 200
    assert [route.log().count(PLAIN_OBJECT) for route in routes] == [1, 0, 1, 0]


def test_logging_settings_silence_a_warning(t: Trial) -> None:
    """transaction_test.py sees both warnings without these settings."""
    expect_fresh(t.post("", "/trap/apart", key=new_key()), 200)
    log = "\n".join(t.log_lines())
    assert "works outside of its transaction" not in log
    assert "runs outside of the transaction" not in log
