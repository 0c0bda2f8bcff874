-- The rows that the services in this folder stored with version 1.7. Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
1	express refund
2	express refund
3	flask refund
4	flask refund
5	rails refund
6	rails refund
\.
COPY idempotency_keys FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	{"refund": 17}	\N	2026-12-31 02:24:24.517839+00	2027-01-01 02:29:24.517839+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	-303	{"body": "refunded", "headers": {"Location": "/refunds/17", "Content-Type": "text/plain", "Cache-Control": "no-store"}}	\N	2026-12-31 02:24:24.698651+00	2027-01-01 02:29:24.698651+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	{"refund": 17}	\N	2026-12-31 02:24:26.894355+00	2027-01-01 02:29:26.894355+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	-303	{"body": "refunded", "headers": {"Location": "/refunds/17", "Content-Type": "text/plain", "Cache-Control": "no-store"}}	\N	2026-12-31 02:24:27.032128+00	2027-01-01 02:29:27.032128+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	{"refund": 17}	\N	2026-12-31 02:24:37.407715+00	2027-01-01 02:29:37.407715+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	-303	{"body": "refunded", "headers": {"Location": "/refunds/17", "Content-Type": "text/plain", "Cache-Control": "no-store"}}	\N	2026-12-31 02:24:37.759014+00	2027-01-01 02:29:37.759014+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
