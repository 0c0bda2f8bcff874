"""A rollback does not reach the objects that a handler has got from earlier code."""

import types

import flask
import pytest
from database import fail_with, new_key
from django.contrib.auth.models import Group, User
from django.utils.functional import SimpleLazyObject

CONFLICT = fail_with("serialization_failure")


def holder_of(request):
    """The place where the middleware of this framework puts a user."""
    return flask.g if flask.has_request_context() else getattr(request, "state", request)


def new_user():
    user = types.SimpleNamespace(credits=0, account={"orders": []})
    user.itself = user
    return user


@pytest.fixture
def statuses_after(start):
    """Returns the statuses of a request whose first run has a conflict, and of its retry."""

    def run(kind, change, make_user=new_user, in_steps=False):
        def principal(request):
            holder_of(request).user = make_user()
            return "someone"

        service, runs, key = start(kind, principal=principal), [], new_key()

        def work(context):
            change(holder_of(context.request).user)
            runs.append(1)
            if len(runs) == 1:
                context.execute(CONFLICT)

        if in_steps:
            service.handle_in_steps(lambda context: context.step("one", lambda: work(context)))
        else:
            service.handle(work)
        return [service.post(key).status, service.post(key).status]

    return run


def add_credits(user):
    user.credits += 10


@pytest.mark.parametrize("change", [add_credits, lambda user: user.account["orders"].append(1)])
def test_handler_that_has_changed_the_user_does_not_run_again(statuses_after, kind, change):
    assert statuses_after(kind, change) == [503, 201]


def test_step_that_has_changed_the_user_does_not_run_again(statuses_after, kind):
    assert statuses_after(kind, add_credits, in_steps=True) == [503, 201]


def test_handler_that_has_only_read_the_user_runs_again(statuses_after, kind):
    assert statuses_after(kind, lambda user: setattr(user, "_cache", user.credits)) == [201, 201]


def lazy_user():
    """As Django's middleware makes it, after principal has read it."""
    user = SimpleLazyObject(lambda: User(username="ann"))
    assert user.username
    return user


@pytest.mark.parametrize(
    "change, status",
    [
        (lambda user: setattr(user, "username", user.username + "+"), 503),
        (lambda user: user._state.fields_cache.update(group=Group()), 503),  # a loaded relation
        (lambda user: user.get_username(), 201),
    ],
)
def test_user_of_django_counts_behind_its_lazy_object(statuses_after, change, status):
    assert statuses_after("django", change, lazy_user) == [status, 201]


def test_lazy_object_is_not_evaluated(statuses_after):
    assert statuses_after("django", id, lambda: SimpleLazyObject(pytest.fail)) == [201, 201]
