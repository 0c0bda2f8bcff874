"""An application's own test of a retry, through Django's test client."""

from django.contrib.auth.models import User
from django.test import TestCase
from shop.models import Order


class RetryTest(TestCase):
    def test_retry_is_replayed(self):
        self.client.force_login(User.objects.create(username="ada"))
        key = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"
        for _ in range(2):
            retry = self.client.post("/orders", {"sku": "A-1"}, HTTP_IDEMPOTENCY_KEY=key)
        self.assertEqual(retry["Idempotent-Replay"], "true")
        self.assertEqual(Order.objects.count(), 1)
