-- The rows that the services in this folder stored with version 1.4, while the bank was down. Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
1	express order
2	express refusal
3	flask order
4	flask refusal
5	rails order
6	rails refusal
\.
COPY idempotency_keys FROM stdin;
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\x58204ae3ba6266fb8d52d2d9855c34364eb2ddaa27298845caadc2b520f1659c	in_progress	100	{"expires_at": "2026-12-29T01:28:00.315704+00:00", "keep_until": "2026-12-29T01:33:00.315704+00:00", "first_status": 502}	8e67c462-81a1-4b85-841a-a164153a5e42	2026-12-28 01:28:00.315704+00	2026-12-28 01:33:00.321689+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 1", "cookies": ["basket=1"], "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-28 01:27:57.899075+00	2026-12-29 01:27:57.899075+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "refusal 2", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-28 01:27:58.009855+00	2026-12-29 01:27:58.009855+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /payments	\\x84d78e333b950932d611efb1a83191019c324d2108756d6d356ab4d8e81d0167	in_progress	101	{"expires_at": "2026-12-29T01:27:58.107008+00:00", "keep_until": "2026-12-29T01:32:58.107008+00:00", "first_status": 502}	d0dc9992-a44c-41dd-a3f0-16dca01b2e51	2026-12-28 01:27:58.107008+00	2026-12-29 01:32:58.107008+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\x58204ae3ba6266fb8d52d2d9855c34364eb2ddaa27298845caadc2b520f1659c	in_progress	100	{"expires_at": "2026-12-29T01:27:58.179636+00:00", "keep_until": "2026-12-29T01:32:58.179636+00:00", "first_status": 502}	41e667d5-4133-4e02-b721-b7b6869f0c7b	2026-12-28 01:27:58.179636+00	2026-12-28 01:32:58.185639+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 3", "cookies": ["basket=3"], "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-28 01:28:00.071253+00	2026-12-29 01:28:00.071253+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "refusal 4", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-28 01:28:00.184372+00	2026-12-29 01:28:00.184372+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /payments	\\x84d78e333b950932d611efb1a83191019c324d2108756d6d356ab4d8e81d0167	in_progress	101	{"expires_at": "2026-12-29T01:28:00.238374+00:00", "keep_until": "2026-12-29T01:33:00.238374+00:00", "first_status": 502}	61dcd45f-5bb2-4d76-b2b2-a83a0f816486	2026-12-28 01:28:00.238374+00	2026-12-29 01:33:00.238374+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 5", "cookies": ["basket=5"], "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-28 01:28:04.365917+00	2026-12-29 01:28:04.365917+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "refusal 6", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-28 01:28:04.545877+00	2026-12-29 01:28:04.545877+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /payments	\\x84d78e333b950932d611efb1a83191019c324d2108756d6d356ab4d8e81d0167	in_progress	101	{"expires_at": "2026-12-29T01:28:04.674334+00:00", "keep_until": "2026-12-29T01:33:04.674334+00:00", "first_status": 502}	700efdbe-13f0-449b-a35b-960445b91e0d	2026-12-28 01:28:04.674334+00	2026-12-29 01:33:04.674334+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\x58204ae3ba6266fb8d52d2d9855c34364eb2ddaa27298845caadc2b520f1659c	in_progress	100	{"expires_at": "2026-12-29T01:28:04.755302+00:00", "keep_until": "2026-12-29T01:33:04.755302+00:00", "first_status": 502}	969cea76-2f7d-4029-8fc1-e4f6e518c68a	2026-12-28 01:28:04.755302+00	2026-12-28 01:33:04.760031+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
