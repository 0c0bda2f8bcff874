-- The rows that the services in this folder stored with version 1.8. Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
058626b2-aab2-8c96-9f38-912f44681aad
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
1	refunds
2	payments
3	tokens
4	old
5	payments
6	old
7	message
8	/refunds
9	/payments
10	/tokens
11	/old
12	/payments
13	/old
14	message
15	refunds
16	payments
17	tokens
18	old
19	payments
20	old
21	message
\.
COPY idempotency_keys FROM stdin;
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	slow	\\x0000000000000000000000000000000000000000000000000000000000000000	in_progress	101	{"expires_at": "2027-01-01T20:29:46.02341+00:00", "keep_until": "2027-01-01T21:29:46.02341+00:00", "takeover_seconds": 3600}	45599dcc-e48d-4a7e-9b00-822733c112ad	2026-12-31 20:29:46.02341+00	2027-01-01 21:29:46.02341+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-308	{"body": "{}", "headers": {"Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:10.506075+00	2027-01-01 20:28:10.506075+00
058626b2-aab2-8c96-9f38-912f44681aad	d744471e-8d2a-866d-a8ed-85358fdd712a	billing	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	completed	204	\N	\N	2026-12-31 20:28:12.179944+00	2027-01-30 20:28:12.179944+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	18	\N	2026-12-31 20:28:05.893429+00	2027-01-01 20:33:05.893429+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\xda1ee09feec8aabbf5b1accbda28d87d4169629b9c50edadccdee4ca54730815	in_progress	101	{"expires_at": "2027-01-01T20:28:07.342908+00:00", "keep_until": "2027-01-01T20:33:07.342908+00:00", "first_status": 500}	5b99a914-425d-4342-a06b-479a1dd644af	2026-12-31 20:28:07.342908+00	2027-01-01 20:33:07.342908+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /tokens	\\x420c1c711b17e260c599b9a1bbf6fada1cf2a030a98dd88b10bd433061716fc2	completed	201	{"one_time_secret": true}	\N	2026-12-31 20:28:08.247286+00	2027-01-01 20:28:08.247286+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	slow	\\x0000000000000000000000000000000000000000000000000000000000000000	in_progress	101	{"expires_at": "2027-01-01T20:28:08.93151+00:00", "keep_until": "2027-01-01T21:28:08.93151+00:00", "takeover_seconds": 3600}	2d7aaf7e-ed63-42dc-81c3-dc9c2c2c29a4	2026-12-31 20:28:08.93151+00	2027-01-01 21:28:08.93151+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-307	{"body": "{}\\n", "headers": {"Location": "/payments", "Content-Type": "application/json", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:36.939894+00	2027-01-01 20:33:37.461716+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-307	{"body": "{}", "headers": {"Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:09.311878+00	2027-01-01 20:33:09.906432+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	18	\N	2026-12-31 20:29:41.592593+00	2027-01-01 20:34:41.592593+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-d5fb4a603f4c	POST /payments	\\xd63d726578df4ae212921c2168fb5c0ed1d987ed4ca3f9053d62e6ee4acb76dc	completed	-201	{"body": "{}", "headers": {"Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:09.906432+00	2027-01-01 20:28:09.906432+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	(settled) POST /refunds	\\xa75570e286a077926d8a6012c660025e96389fb193f4cdfd286e46beaa8f75fe	completed	201	18	\N	2026-12-31 20:28:33.518628+00	2027-01-01 20:33:33.518628+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-d5fb4a603f4c	POST /payments	\\xd63d726578df4ae212921c2168fb5c0ed1d987ed4ca3f9053d62e6ee4acb76dc	completed	-201	{"body": "{}\\n", "headers": {"Location": "/payments", "Content-Type": "application/json", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:37.461716+00	2027-01-01 20:28:37.461716+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\xda1ee09feec8aabbf5b1accbda28d87d4169629b9c50edadccdee4ca54730815	in_progress	101	{"expires_at": "2027-01-01T20:28:34.946618+00:00", "keep_until": "2027-01-01T20:33:34.946618+00:00", "first_status": 500}	f6044b32-b193-4d85-b689-66887f74202f	2026-12-31 20:28:34.946618+00	2027-01-01 20:33:34.946618+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-308	{"body": "{}\\n", "headers": {"Location": "/payments", "Content-Type": "application/json", "Cache-Control": "no-store"}}	\N	2026-12-31 20:28:37.919938+00	2027-01-01 20:28:37.919938+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /tokens	\\x420c1c711b17e260c599b9a1bbf6fada1cf2a030a98dd88b10bd433061716fc2	completed	201	{"one_time_secret": true}	\N	2026-12-31 20:28:36.04796+00	2027-01-01 20:28:36.04796+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	slow	\\x0000000000000000000000000000000000000000000000000000000000000000	in_progress	101	{"expires_at": "2027-01-01T20:28:36.750323+00:00", "keep_until": "2027-01-01T21:28:36.750323+00:00", "takeover_seconds": 3600}	7f38e1c5-f6d8-43ac-9952-bb1605ca89d3	2026-12-31 20:28:36.750323+00	2027-01-01 21:28:36.750323+00
058626b2-aab2-8c96-9f38-912f44681aad	e1a5691c-7386-8aa1-a973-968edafccabf	billing	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	completed	204	\N	\N	2026-12-31 20:28:40.134462+00	2027-01-30 20:28:40.134462+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-d5fb4a603f4c	POST /payments	\\xd63d726578df4ae212921c2168fb5c0ed1d987ed4ca3f9053d62e6ee4acb76dc	completed	-201	{"body": "{}", "headers": {"Vary": "Accept, X-Requested-With", "Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-31 20:29:47.248124+00	2027-01-01 20:29:47.248124+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /payments	\\xda1ee09feec8aabbf5b1accbda28d87d4169629b9c50edadccdee4ca54730815	in_progress	101	{"expires_at": "2027-01-01T20:29:43.980039+00:00", "keep_until": "2027-01-01T20:34:43.980039+00:00", "first_status": 500}	965efbaa-624e-40c5-9fa2-53c64128d6fe	2026-12-31 20:29:43.980039+00	2027-01-01 20:34:43.980039+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-307	{"body": "{}", "headers": {"Vary": "Accept, X-Requested-With", "Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-31 20:29:46.443907+00	2027-01-01 20:34:47.248124+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /tokens	\\x420c1c711b17e260c599b9a1bbf6fada1cf2a030a98dd88b10bd433061716fc2	completed	201	{"one_time_secret": true}	\N	2026-12-31 20:29:45.084008+00	2027-01-01 20:29:45.084008+00
058626b2-aab2-8c96-9f38-912f44681aad	95f32a15-b825-8620-b84f-277a5863590a	billing	\\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855	completed	204	\N	\N	2026-12-31 20:29:49.944925+00	2027-01-30 20:29:49.944925+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /old	\\x89f2c4bfcbe84a7af4e25f0ff02b980f7ea24195d83a67f488d71a998dd1ebc5	completed	-308	{"body": "{}", "headers": {"Vary": "Accept, X-Requested-With", "Location": "/payments", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-31 20:29:48.00384+00	2027-01-01 20:29:48.00384+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
