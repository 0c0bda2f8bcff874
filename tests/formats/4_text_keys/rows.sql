-- The rows that the services in this folder stored with version 1.5, while the bank was down. Only their end of life is changed.
COPY principals FROM stdin;
15bb223c-040a-8eec-b467-d441140af1ce
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
1	node order
2	node order
3	node order
4	flask order
5	rails order
\.
COPY idempotency_keys FROM stdin;
15bb223c-040a-8eec-b467-d441140af1ce	46f306a9-b59a-83c0-86f1-ce771c16f428	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 1", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Content-Disposition": "attachment; filename=\\"café.txt\\""}}	\N	2026-12-29 14:48:42.755531+00	2026-12-30 14:48:42.755531+00
15bb223c-040a-8eec-b467-d441140af1ce	0b6c9450-afbf-80d8-9e8a-7a7b869c4784	POST /hono	\\x6895dbc13474cfa917567b62351189c3d96a151338c88ed5da2739c9d8c24f07	completed	-201	{"body": "order 2", "headers": {"Content-Type": "text/plain; charset=UTF-8", "Cache-Control": "no-store"}}	\N	2026-12-29 14:48:42.84883+00	2026-12-30 14:48:42.84883+00
15bb223c-040a-8eec-b467-d441140af1ce	01890a5d-ac96-4b7c-8f89-37c3d0a6c003	POST /http	\\x492653fe8b2b7eba51a60050865453cf32a5a5317b03e96abafbec3215014523	completed	-201	{"body": "order 3", "headers": {"Content-Type": "text/plain", "Cache-Control": "no-store"}}	\N	2026-12-29 14:48:42.93634+00	2026-12-30 14:48:42.93634+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	46f306a9-b59a-83c0-86f1-ce771c16f428	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 4", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Content-Disposition": "attachment; filename=\\"café.txt\\""}}	\N	2026-12-29 14:48:44.749322+00	2026-12-30 14:48:44.749322+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	46f306a9-b59a-83c0-86f1-ce771c16f428	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "order 5", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "Content-Disposition": "attachment; filename=\\"caf.txt\\"", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-29 14:48:50.444066+00	2026-12-30 14:48:50.444066+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
