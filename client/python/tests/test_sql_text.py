"""The package finds transaction control in the SQL of a handler as the other libraries do."""
import json
import pathlib

import pytest

from pg_idempotency._sql.sql_text import Text

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "tests/vectors/sql_text.json"
TEXTS = json.loads(VECTORS.read_text())["texts"]


@pytest.mark.parametrize("vector", TEXTS, ids=lambda vector: vector["name"])
def test_transaction_control_is_found(vector):
    text = Text(vector["sql"])
    assert text.begins_transaction == (vector["control"] == "begin")
    assert text.ends_transaction == (vector["control"] in ("commit", "rollback"))
