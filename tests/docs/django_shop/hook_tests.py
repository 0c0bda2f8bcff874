"""The claims of pg_idempotency.django about the test cases of Django."""

from django.contrib.auth.models import User
from django.db import connection
from django.test import Client, TestCase, TransactionTestCase

from shop.urls import hooks

KEY = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"


def order(client: Client) -> None:
    hooks.clear()
    client.force_login(User.objects.create(id=1, username="ada"))
    response = client.post("/orders", {"sku": "A-1"}, HTTP_IDEMPOTENCY_KEY=KEY)
    assert response.status_code == 201 and "Idempotent-Replay" not in response


class RolledBack(TestCase):
    """Both tests send the same key of the same user, so it has to roll back."""

    def test_hook_of_django_does_not_run(self) -> None:
        order(self.client)
        self.assertEqual(hooks, ["package"])

    def test_hook_of_django_can_be_captured(self) -> None:
        with self.captureOnCommitCallbacks(execute=True):
            order(self.client)
        self.assertCountEqual(hooks, ["Django", "package"])


class Committed(TransactionTestCase):
    def test_key_outlives_the_flush_between_tests(self) -> None:
        order(self.client)
        self.assertCountEqual(hooks, ["Django", "package"])
        self._fixture_teardown()
        with connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM idempotency.idempotency_keys")
            self.assertEqual(cursor.fetchone(), (1,))
