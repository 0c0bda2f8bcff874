-- The rows that the services in this folder stored. Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
\.
COPY idempotency_keys FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xddd0174e426e8f679623ff08cc6bd042ff494b4eaa6383c95e2a4a71ad11034b	completed	201	{"receipt": 1}	\N	2027-01-10 02:05:07.080415+00	2027-01-11 02:05:07.080415+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x694981ca1eef8cde55a4c2389a0a7d75ff494b4e9e096b6a4a0d79d446f62965	completed	201	{"receipt": 2}	\N	2027-01-10 02:05:07.774218+00	2027-01-11 02:05:07.774218+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /orders	\\xd3ebbf806713013b040aa503e078e53aff494b4e32297b46f7c461ff0ef067ff	completed	201	{"receipt": 3}	\N	2027-01-10 02:05:08.199291+00	2027-01-11 02:05:08.199291+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xddd0174e426e8f679623ff08cc6bd042ff494b4eaa6383c95e2a4a71ad11034b	completed	201	{"receipt": 1}	\N	2027-01-10 02:05:09.623241+00	2027-01-11 02:05:09.623241+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x694981ca1eef8cde55a4c2389a0a7d75ff494b4e9e096b6a4a0d79d446f62965	completed	201	{"receipt": 2}	\N	2027-01-10 02:05:12.608483+00	2027-01-11 02:05:12.608483+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /orders	\\xd3ebbf806713013b040aa503e078e53aff494b4e32297b46f7c461ff0ef067ff	completed	201	{"receipt": 3}	\N	2027-01-10 02:05:12.791064+00	2027-01-11 02:05:12.791064+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xddd0174e426e8f679623ff08cc6bd042ff494b4eaa6383c95e2a4a71ad11034b	completed	201	{"receipt": 1}	\N	2027-01-10 02:05:20.024977+00	2027-01-11 02:05:20.024977+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x694981ca1eef8cde55a4c2389a0a7d75ff494b4e9e096b6a4a0d79d446f62965	completed	201	{"receipt": 2}	\N	2027-01-10 02:05:20.221803+00	2027-01-11 02:05:20.221803+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /orders	\\xd3ebbf806713013b040aa503e078e53aff494b4e32297b46f7c461ff0ef067ff	completed	201	{"receipt": 3}	\N	2027-01-10 02:05:20.371787+00	2027-01-11 02:05:20.371787+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
UPDATE idempotency_keys SET response_body = response_body || jsonb_build_object('expires_at', expires_at, 'keep_until', expires_at)
WHERE state = 'in_progress';
