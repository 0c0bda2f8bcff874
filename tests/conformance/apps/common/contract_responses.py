"""Texts that the services contract_*.py have in common. tests/conformance/contract.py expects them."""
from __future__ import annotations

import base64
import hashlib

PAGE = '<h1>Thanks, Zoë</h1>'
MEDIA_BODY = '{"data":{"type":"effects","id":"7"}}'
DIGEST_BODY = '{ "b":1.0, "a" : [ ] }'
DIGEST = 'sha-256=:' + base64.b64encode(hashlib.sha256(DIGEST_BODY.encode()).digest()).decode() + ':'
CONFLICT = "DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$"
