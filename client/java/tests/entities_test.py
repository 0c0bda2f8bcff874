"""A key does not change the rows of forms and entities. Members.java has the handlers."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from java_services import BUILD, serving
from trial import Trial, new_key

VIEWS = ["interceptor", "filter", "nothing"]
SETTINGS = ["--spring.profiles.active=jpa,members", "--spring.jpa.open-in-view=false"]
TABLES = """
    CREATE TABLE public.items (id uuid PRIMARY KEY, name text, version int);
    CREATE TABLE public.members (id int, name text, version int, home jsonb);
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

    def either_way(self, form: str = "") -> Outcome:
        outcome = self._post(form, key="")
        assert self._post(form, new_key()) == outcome
        return outcome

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
def test_rejected_form_is_not_saved(t: Trial, view: str, steps: str) -> None:
    assert Route(t, view, f"form/{steps}").either_way("name=bad") == Outcome(303, [])


@pytest.mark.parametrize("field", ["tags", "tags[0]"])
@pytest.mark.parametrize("step", ["collection", "rejection_query"])
def test_collection_of_a_rejected_form_is_not_saved(t: Trial, step: str, field: str) -> None:
    route = Route(t, "interceptor", f"form/{step}")
    assert route.either_way(f"name=bad&{field}=new") == Outcome(303, [])


def test_earlier_write_does_not_save_a_rejected_form(t: Trial) -> None:
    assert Route(t, "interceptor", "form/first_audit").either_way("name=bad").rows == [
        "first_audit"
    ]


@pytest.mark.parametrize(("view", "steps"), FORMS)
@pytest.mark.parametrize("handler", ["form", "checked"])
def test_valid_form_is_saved(t: Trial, handler: str, view: str, steps: str) -> None:
    route = Route(t, view, f"{handler}/{steps}")
    assert route.either_way("name=good") == Outcome(200, ["good v1"])


@pytest.mark.parametrize("field", ["tags", "tags[0]"])
def test_valid_form_saves_its_collection(t: Trial, field: str) -> None:
    route = Route(t, "interceptor", "form/simple")
    assert route.either_way(f"name=good&{field}=new") == Outcome(200, ["good v1", "tag new"])


@pytest.mark.parametrize("entity", ["simple", "proxy", "read_only"])
@pytest.mark.parametrize("audit", ["validator_audit", "rejection_audit", "last_audit"])
def test_write_beside_a_rejected_form_is_kept(t: Trial, audit: str, entity: str) -> None:
    assert audit in Route(t, "interceptor", f"form/{audit},{entity}").either_way("name=bad").rows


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
def test_fallback_keeps_its_entity(t: Trial, view: str) -> None:
    assert Route(t, view, "run/fallback").either_way() == Outcome(200, ["fallback"])


def test_entity_is_detached_without_open_in_view(t: Trial) -> None:
    assert Route(t, "nothing", "run/lazy").either_way().status == 500
    assert Route(t, "nothing", "checked/rejection").either_way("name=bad") == Outcome(200, [])


@pytest.mark.parametrize("view", VIEWS)
def test_validator_does_not_find_its_own_form(t: Trial, view: str) -> None:
    assert Route(t, view, "form/unique").either_way("name=good") == Outcome(200, ["good v1"])


def test_query_before_the_method_sees_an_earlier_write(t: Trial) -> None:
    route = Route(t, "interceptor", "form/find_or_create")
    assert route.either_way("name=good") == Outcome(200, ["good v1", "twin"])


@pytest.mark.parametrize("view", VIEWS)
def test_change_for_the_response_is_not_saved(t: Trial, view: str) -> None:
    assert Route(t, view, "run/masked_entity").either_way() == Outcome(200, [], "***")
    assert Route(t, view, "run/assigned_default").either_way() == Outcome(200, ["v1"], "anonymous")


def test_response_has_the_version_of_a_json_column_without_equals(t: Trial) -> None:
    outcome = Route(t, "interceptor", "run/json_without_equals").either_way()
    assert outcome.rows == [f"old v{outcome.value}"]


def test_listener_keeps_its_tenant(t: Trial) -> None:
    assert Route(t, "interceptor", "run/tenant_in_thread").either_way() == Outcome(200, ["acme"], 0)
