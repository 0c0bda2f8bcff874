-- The rows that the services in this folder stored with version 1.3, while the bank was down. Both installations stored the same ones.
-- Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
727f4a9d-0f6b-8118-8261-7632f2357a8e
72444dbe-9036-888e-95f1-b3a16cfd0ce3
a41a759c-a4a9-86cd-9111-1f3091147aff
e9eef0de-7155-8f1e-b28d-392b2b9b207b
f99b31e4-0794-80d8-9b3b-b12f43d5670b
521e9c0e-b2be-80dd-88d8-4757cb60facf
bd681774-1ba6-8de0-8cd7-d14ecc01e33a
a93ac847-39cc-8273-9e40-b08fdfeefe63
21df2c9e-375c-8cc9-a47f-328b605294cf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
42e7f724-daef-847d-a21f-a98827515059
62bbbdb7-2bce-8965-bd53-e7e28b363518
ecfb6dc7-5848-84fd-a404-5c48f34bb31f
\.
COPY effects FROM stdin;
1	express order
2	express order
3	express order
4	express order
5	express order
6	express order
7	express order
8	express order
9	express order
10	express image
11	express order
12	express form
13	express form
14	express form
15	express redirect
16	express upload
17	express upload
18	express reserve
19	express finish
20	express reserve
21	express reserve
22	flask order
23	flask order
24	flask order
25	flask order
26	flask order
27	flask order
28	flask order
29	flask order
30	flask order
31	flask image
32	flask order
33	flask form
34	flask form
35	flask form
36	flask redirect
37	flask upload
38	flask upload
39	flask reserve
40	flask finish
41	flask reserve
42	flask reserve
43	rails order
44	rails order
45	rails order
46	rails order
47	rails order
48	rails order
49	rails order
50	rails order
51	rails order
52	rails image
53	rails order
54	rails form
55	rails form
56	rails form
57	rails redirect
58	rails upload
59	rails upload
60	rails reserve
61	rails finish
62	rails reserve
63	rails reserve
\.
COPY idempotency_keys FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 1, "version": 1}	\N	2026-12-26 20:54:20.67821+00	2026-12-27 20:54:20.67821+00
727f4a9d-0f6b-8118-8261-7632f2357a8e	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 2, "version": 1}	\N	2026-12-26 20:54:20.729523+00	2026-12-27 20:54:20.729523+00
72444dbe-9036-888e-95f1-b3a16cfd0ce3	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 3, "version": 1}	\N	2026-12-26 20:54:20.762783+00	2026-12-27 20:54:20.762783+00
a41a759c-a4a9-86cd-9111-1f3091147aff	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 4, "version": 1}	\N	2026-12-26 20:54:20.795516+00	2026-12-27 20:54:20.795516+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7991-8ca5-34260f5b4739	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 5, "version": 1}	\N	2026-12-26 20:54:20.828305+00	2026-12-27 20:54:20.828305+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7fe3-834b-8570082fd07f	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 6, "version": 1}	\N	2026-12-26 20:54:20.857444+00	2026-12-27 20:54:20.857444+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-7991-8ca5-34260f5b4739	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 7, "version": 1}	\N	2026-12-26 20:54:20.890077+00	2026-12-27 20:54:20.890077+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x68b036dca7b73c2d38a27c1375c1ff1d09d74115117552bb18ac3d5df79eec8d	completed	201	{"number": 8, "version": 1}	\N	2026-12-26 20:54:20.917392+00	2026-12-27 20:54:20.917392+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /events	\\x0cde184922d6453975bf07a2a7c3cb045ada0eb3d4559c7c899c8a1423bb777e	completed	201	{"number": 9, "version": 1}	\N	2026-12-26 20:54:20.952017+00	2027-01-25 20:54:20.952017+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "{\\"code\\":\\"sold_out\\"}", "headers": {"Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:20.981065+00	2026-12-27 20:54:20.981065+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /image	\\x042eff40db9963c654db29d2aa801ae24deb95f2b5eb680e9d4dfe0c5d04aa0d	completed	-200	{"base64": "iQD/", "headers": {"Content-Type": "image/png", "Cache-Control": "no-store", "Content-Disposition": "attachment; filename=10.png"}}	\N	2026-12-26 20:54:21.013316+00	2026-12-27 20:54:21.013316+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 11, "version": 1}	\N	2026-12-26 20:54:21.051931+00	2026-12-27 20:54:21.051931+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c007	POST /form	\\xa527b6c24a6157bb04264cfca11bf6a4678a1093e24a1edbf018d783dcc907cc	completed	-200	{"body": "<p>12</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.084592+00	2026-12-27 20:54:21.084592+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c008	POST /form	\\xff5214f0b07e4a8510960d09a6343ff69638af539be1346f2ccf10b0da6769a3	completed	-200	{"body": "<p>13</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.117356+00	2026-12-27 20:54:21.117356+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c009	POST /form	\\x19994d853220a607cd1772f3aa10183832043da5361679e929db999df91b176a	completed	-200	{"body": "<p>14</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.146423+00	2026-12-27 20:54:21.146423+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-78d0-8b82-84d5c1423c6a	POST /redirect	\\x7d2f72a30a8d0f507d5f54c96b93980c4ad6cd62fc227266bafb05026d393984	completed	-303	{"headers": {"Location": "/effects/15", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.175142+00	2026-12-27 20:54:21.175142+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c00b	POST /upload	\\x519c450460b5e181b59296e4577e7bef6c8ec3c1f74a2cbecff6c6153e8d438b	completed	-201	{"body": "16 9", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.21154+00	2026-12-27 20:54:21.21154+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c00c	POST /upload	\\x20d607cffd036c032cf16ba22b4499ad5cd9e480b1ea7fae71e89853e8b05579	completed	-201	{"body": "17 7", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.241302+00	2026-12-27 20:54:21.241302+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	05f45c3a-b656-8065-9ab8-34c59e86ce3f	POST /steps reserve	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	"ddb1b66f-299a-8e4a-a099-f8f36d9848d1"	\N	2026-12-26 20:54:21.271569+00	2026-12-27 20:54:21.271569+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	0cc74cbc-968b-87c9-ba5a-49fae56d81c4	POST /steps finish	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	19	\N	2026-12-26 20:54:21.28063+00	2026-12-27 20:54:21.28063+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c00d	POST /steps	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	-201	{"body": "same key: true", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:21.284251+00	2026-12-27 20:54:21.284251+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c00e	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:21.31168+00	2026-12-27 20:54:21.31168+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	757c8b8b-6129-8d66-bf8f-91f8474a58ba	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"0be9941b-ec2c-85d1-9321-ddaedf541860"	\N	2026-12-26 20:54:21.30998+00	2026-12-27 20:54:21.30998+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-7bdc-867d-48a877e218d1	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:21.345679+00	2026-12-27 20:54:21.345679+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	9d5c97ab-ff5e-8c70-b446-65031d0dd261	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"14fa1323-0807-85f2-bb5d-01d701e71a1b"	\N	2026-12-26 20:54:21.343857+00	2026-12-27 20:54:21.343857+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 22, "version": 1}	\N	2026-12-26 20:54:22.289742+00	2026-12-27 20:54:22.289742+00
bd681774-1ba6-8de0-8cd7-d14ecc01e33a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 23, "version": 1}	\N	2026-12-26 20:54:22.32359+00	2026-12-27 20:54:22.32359+00
a93ac847-39cc-8273-9e40-b08fdfeefe63	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 24, "version": 1}	\N	2026-12-26 20:54:22.354793+00	2026-12-27 20:54:22.354793+00
21df2c9e-375c-8cc9-a47f-328b605294cf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 25, "version": 1}	\N	2026-12-26 20:54:22.388575+00	2026-12-27 20:54:22.388575+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7ff3-82c7-f33f2b87c067	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 26, "version": 1}	\N	2026-12-26 20:54:22.416816+00	2026-12-27 20:54:22.416816+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7e5d-8e80-3174a6cc4628	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 27, "version": 1}	\N	2026-12-26 20:54:22.444706+00	2026-12-27 20:54:22.444706+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-7ff3-82c7-f33f2b87c067	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	201	{"number": 28, "version": 1}	\N	2026-12-26 20:54:22.473921+00	2026-12-27 20:54:22.473921+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x68b036dca7b73c2d38a27c1375c1ff1d09d74115117552bb18ac3d5df79eec8d	completed	201	{"number": 29, "version": 1}	\N	2026-12-26 20:54:22.502777+00	2026-12-27 20:54:22.502777+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /events	\\x0cde184922d6453975bf07a2a7c3cb045ada0eb3d4559c7c899c8a1423bb777e	completed	201	{"number": 30, "version": 1}	\N	2026-12-26 20:54:22.529766+00	2027-01-25 20:54:22.529766+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "{\\"code\\":\\"sold_out\\"}\\n", "headers": {"Content-Type": "application/json", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.559131+00	2026-12-27 20:54:22.559131+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /image	\\x042eff40db9963c654db29d2aa801ae24deb95f2b5eb680e9d4dfe0c5d04aa0d	completed	-200	{"base64": "iQD/", "headers": {"Content-Type": "image/png", "Cache-Control": "no-store", "Content-Disposition": "attachment; filename=\\"31.png\\""}}	\N	2026-12-26 20:54:22.58622+00	2026-12-27 20:54:22.58622+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	POST /orders	\\x2da9b330d5034d4338cd37891bbd588afa7022e8e26745adcaf7d7b7e586f4ae	completed	201	{"number": 32, "version": 1}	\N	2026-12-26 20:54:22.616348+00	2026-12-27 20:54:22.616348+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c007	POST /form	\\xa527b6c24a6157bb04264cfca11bf6a4678a1093e24a1edbf018d783dcc907cc	completed	-200	{"body": "<p>33</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.646504+00	2026-12-27 20:54:22.646504+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c008	POST /form	\\xff5214f0b07e4a8510960d09a6343ff69638af539be1346f2ccf10b0da6769a3	completed	-200	{"body": "<p>34</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.67771+00	2026-12-27 20:54:22.67771+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c009	POST /form	\\x19994d853220a607cd1772f3aa10183832043da5361679e929db999df91b176a	completed	-200	{"body": "<p>35</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.707729+00	2026-12-27 20:54:22.707729+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7c25-807a-7a084a746760	POST /redirect	\\x7d2f72a30a8d0f507d5f54c96b93980c4ad6cd62fc227266bafb05026d393984	completed	-303	{"headers": {"Location": "/effects/36", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.735+00	2026-12-27 20:54:22.735+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c00b	POST /upload	\\x519c450460b5e181b59296e4577e7bef6c8ec3c1f74a2cbecff6c6153e8d438b	completed	-201	{"body": "37 9", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.763582+00	2026-12-27 20:54:22.763582+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c00c	POST /upload	\\x20d607cffd036c032cf16ba22b4499ad5cd9e480b1ea7fae71e89853e8b05579	completed	-201	{"body": "38 7", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.792624+00	2026-12-27 20:54:22.792624+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	520605ba-6448-8e2b-a954-067665477611	POST /steps reserve	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	"a13a4b1d-67ad-8522-a0ff-2cde0d8dc14c"	\N	2026-12-26 20:54:22.823686+00	2026-12-27 20:54:22.823686+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	4c24bff2-cf3c-8e1f-b33d-4733c969c216	POST /steps finish	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	40	\N	2026-12-26 20:54:22.82886+00	2026-12-27 20:54:22.82886+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c00d	POST /steps	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	-201	{"body": "same key: true", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-26 20:54:22.832903+00	2026-12-27 20:54:22.832903+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c00e	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:22.861163+00	2026-12-27 20:54:22.861163+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	94d6ddb1-9d19-8909-a860-d9f1c8e34254	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"67ddf587-df9a-813b-8921-f95f2a686be3"	\N	2026-12-26 20:54:22.858904+00	2026-12-27 20:54:22.858904+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-7d36-8a3f-1a107fa1307f	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:22.893372+00	2026-12-27 20:54:22.893372+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	61bd2316-ef43-8304-9f87-e8c2f50e0aa3	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"5f685e79-e1f9-839c-a539-2ae1583252cf"	\N	2026-12-26 20:54:22.891162+00	2026-12-27 20:54:22.891162+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":43,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.66204+00	2026-12-27 20:54:26.66204+00
42e7f724-daef-847d-a21f-a98827515059	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":44,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.758309+00	2026-12-27 20:54:26.758309+00
62bbbdb7-2bce-8965-bd53-e7e28b363518	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":45,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.795576+00	2026-12-27 20:54:26.795576+00
ecfb6dc7-5848-84fd-a404-5c48f34bb31f	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":46,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.830938+00	2026-12-27 20:54:26.830938+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7233-8af1-7540993d4bef	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":47,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.862641+00	2026-12-27 20:54:26.862641+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-7023-8d84-7e42e8e00eaf	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":48,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.894157+00	2026-12-27 20:54:26.894157+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-7233-8af1-7540993d4bef	POST /orders	\\xa972cabcc168a86d7459695c81a6f4d15c3c53b5bc00e6e041beab456f3f6bfe	completed	-201	{"body": "{\\"number\\":49,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.926327+00	2026-12-27 20:54:26.926327+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /orders	\\x68b036dca7b73c2d38a27c1375c1ff1d09d74115117552bb18ac3d5df79eec8d	completed	-201	{"body": "{\\"number\\":50,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.956368+00	2026-12-27 20:54:26.956368+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /events	\\x0cde184922d6453975bf07a2a7c3cb045ada0eb3d4559c7c899c8a1423bb777e	completed	-201	{"body": "{\\"number\\":51,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:26.988259+00	2027-01-25 20:54:26.988259+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /sold-out	\\xcf64782b2996471cce81a4ab5f5d1babc1f399ad675c597caabc1c2692565143	completed	-409	{"body": "{\\"code\\":\\"sold_out\\"}", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.017732+00	2026-12-27 20:54:27.017732+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /image	\\x042eff40db9963c654db29d2aa801ae24deb95f2b5eb680e9d4dfe0c5d04aa0d	completed	-200	{"base64": "iQD/", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "image/png", "Cache-Control": "private", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "Content-Disposition": "attachment; filename=\\"52.png\\"; filename*=UTF-8''52.png", "X-Content-Type-Options": "nosniff", "Content-Transfer-Encoding": "binary", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.046773+00	2026-12-27 20:54:27.046773+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	POST /orders	\\x2da9b330d5034d4338cd37891bbd588afa7022e8e26745adcaf7d7b7e586f4ae	completed	-201	{"body": "{\\"number\\":53,\\"version\\":1}", "headers": {"ETag": "\\"1\\"", "Vary": "Accept, X-Requested-With", "Content-Type": "application/json; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.092337+00	2026-12-27 20:54:27.092337+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c007	POST /form	\\xa527b6c24a6157bb04264cfca11bf6a4678a1093e24a1edbf018d783dcc907cc	completed	-200	{"body": "<p>54</p>", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.134558+00	2026-12-27 20:54:27.134558+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c008	POST /form	\\xff5214f0b07e4a8510960d09a6343ff69638af539be1346f2ccf10b0da6769a3	completed	-200	{"body": "<p>55</p>", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.167845+00	2026-12-27 20:54:27.167845+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c009	POST /form	\\x19994d853220a607cd1772f3aa10183832043da5361679e929db999df91b176a	completed	-200	{"body": "<p>56</p>", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.200248+00	2026-12-27 20:54:27.200248+00
e9eef0de-7155-8f1e-b28d-392b2b9b207b	01890a5d-ac96-73df-899e-b2bfcc6c93ef	POST /redirect	\\x7d2f72a30a8d0f507d5f54c96b93980c4ad6cd62fc227266bafb05026d393984	completed	-303	{"headers": {"Location": "/effects/57", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.235235+00	2026-12-27 20:54:27.235235+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c00b	POST /upload	\\x519c450460b5e181b59296e4577e7bef6c8ec3c1f74a2cbecff6c6153e8d438b	completed	-201	{"body": "58 9", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.274767+00	2026-12-27 20:54:27.274767+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c00c	POST /upload	\\x20d607cffd036c032cf16ba22b4499ad5cd9e480b1ea7fae71e89853e8b05579	completed	-201	{"body": "59 7", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.311889+00	2026-12-27 20:54:27.311889+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	b5efa344-4802-8fbb-abdc-4415ee09ba43	POST /steps reserve	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	"9c7d07af-a887-8e22-8b2b-6343a6e60365"	\N	2026-12-26 20:54:27.346008+00	2026-12-27 20:54:27.346008+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	fa5404c9-ca0c-8bcc-a9f3-a7fb3e08f236	POST /steps finish	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	200	61	\N	2026-12-26 20:54:27.351858+00	2026-12-27 20:54:27.351858+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c00d	POST /steps	\\xa1c295f3ad1e633d71e93496ac36390675c8758af31872a52fe695948330ffef	completed	-201	{"body": "same key: true", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-26 20:54:27.358074+00	2026-12-27 20:54:27.358074+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c00e	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:27.392512+00	2026-12-27 20:54:27.392512+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	4a929c1a-6339-8de4-bbdc-ba7243cce3e9	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"04d057b9-1168-8ef6-b1f7-986eb8b6cc39"	\N	2026-12-26 20:54:27.388203+00	2026-12-27 20:54:27.388203+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	01890a5d-ac96-708e-8bbc-f96f69095c89	POST /steps	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	102	\N	\N	2026-12-26 20:54:27.428675+00	2026-12-27 20:54:27.428675+00
f99b31e4-0794-80d8-9b3b-b12f43d5670b	c3e6ef1c-9880-8061-af21-c4c4023cb92f	POST /steps reserve	\\xd653f15048345c3bae8e0b72c4e196522db15058284ddeae7273d94928846145	completed	200	"d60383d0-efad-87f2-804a-c1c10ffd7064"	\N	2026-12-26 20:54:27.424285+00	2026-12-27 20:54:27.424285+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
