"""The calls of handle_once work on distributed keys."""

import pytest
from conftest import Database

BEGIN = "SELECT idempotency_begin_message(idempotency_key(%s::text), 'billing', sha256(''), '1d')"
COMPLETE = "SELECT idempotency_complete_message(idempotency_key(%s::text))"


@pytest.mark.parametrize("plans", ["auto", "force_generic_plan"])
def test_a_second_delivery_is_a_replay(distributed: Database, plans: str) -> None:
    with distributed.connect(options=f"-c plan_cache_mode={plans}") as consumer:
        for number in range(10):  # PostgreSQL considers a generic plan after five calls
            with consumer.transaction():
                assert consumer.execute(BEGIN, [number]).fetchone() == ("started",)
                consumer.execute(COMPLETE, [number])
            assert consumer.execute(BEGIN, [number]).fetchone() == ("replay",)
