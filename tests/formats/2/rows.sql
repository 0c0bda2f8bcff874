-- The rows that the services in this folder stored with version 1.2, while the bank was down. Only their end of life is changed.
COPY principals FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df
521e9c0e-b2be-80dd-88d8-4757cb60facf
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a
\.
COPY effects FROM stdin;
1	express redirect
2	express redirect
3	express form
4	express upload
5	express upload
6	express web
7	express reserve
8	flask redirect
9	flask redirect
10	flask form
11	flask upload
12	flask upload
13	flask reserve
14	rails redirect
15	rails redirect
16	rails form
17	rails upload
18	rails upload
\.
COPY idempotency_keys FROM stdin;
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /redirect	\\x5794ba389f7fc8ebb341223ab6194a827a4bad8d4cf354973860d1b7753be7ac	completed	-303	{"headers": {"Vary": "Accept", "Location": "/effects/1", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.613345+00	2026-12-26 18:37:23.613345+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /redirect	\\xbb2693fcaddef674c60b542a4655fa37160a9ae67acccc6fb41d57658753114b	completed	-303	{"headers": {"Vary": "Accept", "Location": "/effects/2", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.669984+00	2026-12-26 18:37:23.669984+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /form	\\x87bea617b2b6d3bf1c6e85ea81d284573ec03c89fc12c2c0db31a68ae19ac1e3	completed	-200	{"body": "<p>3</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.706889+00	2026-12-26 18:37:23.706889+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /upload	\\x528db9930c9cc2325655650f4f64c424d732a76bb85bc499ae2f542d71219805	completed	-201	{"body": "4 9", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.755035+00	2026-12-26 18:37:23.755035+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /upload	\\xd3d8f91c6c8f97ff55962ece3dedd6b6c1ac7c71ed55edcbd22a95ab7bf1e4c3	completed	-201	{"body": "5 7", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.79356+00	2026-12-26 18:37:23.79356+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	01890a5d-ac96-7b7c-8f89-37c3d0a6c006	POST /web	\\xd5c8cff153840a37a110b6129d9bc74e163bb1aa999b37b6ed9ca4b493fe3178	completed	-201	{"body": "6 A-1", "headers": {"Content-Type": "text/plain;charset=UTF-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:23.842241+00	2026-12-26 18:37:23.842241+00
b7e33b1b-c0c4-848e-ab8c-e9745b9f18df	0bbd800c-2333-8710-b83a-8e02b37b32d5	POST /steps reserve	\\xe758dccb72c7a05f01073ffb6c2a2c6f46722402478469753935f82fe8fcfdeb	completed	200	"67d0780e-d451-875c-94f7-e65b12226c11"	\N	2026-12-25 18:37:23.88982+00	2026-12-26 18:37:23.88982+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /redirect	\\x5794ba389f7fc8ebb341223ab6194a827a4bad8d4cf354973860d1b7753be7ac	completed	-303	{"headers": {"Location": "/effects/8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:25.188053+00	2026-12-26 18:37:25.188053+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /redirect	\\xbb2693fcaddef674c60b542a4655fa37160a9ae67acccc6fb41d57658753114b	completed	-303	{"headers": {"Location": "/effects/9", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:25.223267+00	2026-12-26 18:37:25.223267+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /form	\\x18795ec46b4a73c7f8ce477c6076f59edd2d88ed185320924cb40984e16e7636	completed	-200	{"body": "<p>10</p>", "headers": {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:25.255909+00	2026-12-26 18:37:25.255909+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /upload	\\xc66d9032dcea9ebce4a67e77c56d2614b287ab0c240fd0ff998fd1444df25ee3	completed	-201	{"body": "11 9", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:25.299392+00	2026-12-26 18:37:25.299392+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /upload	\\xb6b8256a9f9408e0f0cd7aa315ba75bab0ecabef81fdd27808f218202d8fab7c	completed	-201	{"body": "12 7", "headers": {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store"}}	\N	2026-12-25 18:37:25.337953+00	2026-12-26 18:37:25.337953+00
521e9c0e-b2be-80dd-88d8-4757cb60facf	1a5b96ee-e5c5-84a5-ab2a-ec018e482726	POST /steps	\\xe758dccb72c7a05f01073ffb6c2a2c6f46722402478469753935f82fe8fcfdeb	completed	200	"12384622-dc5e-8855-bbc4-af84628011d6"	\N	2026-12-25 18:37:25.374031+00	2026-12-26 18:37:25.374031+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c001	POST /redirect	\\x5794ba389f7fc8ebb341223ab6194a827a4bad8d4cf354973860d1b7753be7ac	completed	-303	{"headers": {"Location": "/effects/14", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-25 18:37:28.06425+00	2026-12-26 18:37:28.06425+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c002	POST /redirect	\\xbb2693fcaddef674c60b542a4655fa37160a9ae67acccc6fb41d57658753114b	completed	-303	{"headers": {"Location": "/effects/15", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-25 18:37:28.12468+00	2026-12-26 18:37:28.12468+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c003	POST /form	\\x18795ec46b4a73c7f8ce477c6076f59edd2d88ed185320924cb40984e16e7636	completed	-200	{"body": "<p>16</p>", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-25 18:37:28.170363+00	2026-12-26 18:37:28.170363+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c004	POST /upload	\\x1e488ac7695bdd0594baa966f27b47b89f0175b415d39e848955a6617c111d39	completed	-201	{"body": "17 9", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-25 18:37:28.220412+00	2026-12-26 18:37:28.220412+00
94b8dae6-529e-8ac9-bc5d-c38a06db7f7a	01890a5d-ac96-7b7c-8f89-37c3d0a6c005	POST /upload	\\xb7f7d84c611918e0bf72cd41d617fb2e0867099297f278183a14abbe01107f6d	completed	-201	{"body": "18 7", "headers": {"Vary": "Accept, X-Requested-With", "Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", "Referrer-Policy": "strict-origin-when-cross-origin", "X-Frame-Options": "SAMEORIGIN", "X-Xss-Protection": "1; mode=block", "X-Download-Options": "noopen", "X-Content-Type-Options": "nosniff", "X-Permitted-Cross-Domain-Policies": "none"}}	\N	2026-12-25 18:37:28.26211+00	2026-12-26 18:37:28.26211+00
\.
SELECT setval('effects_id_seq', max(id)) FROM effects;
UPDATE idempotency_keys SET expires_at = now() + '1 day';
