-- Settles all open cases of one route, such as the thousands that a bad deployment can leave.
-- docs/existing.md explains open cases, and creates the role on_call.
--
-- Matching cases to rows by user and time is unreliable, so prepare in advance. Let the handler
-- save its derived key for the purpose "payment" (docs/external.md) in a new column:
--
--     ALTER TABLE payments ADD request_key uuid UNIQUE;
--
-- During the incident, connect as on_call. If you have limited unknown_outcome_ttl, gain time
-- first:
--
--     SELECT idempotency.idempotency_prolong_cases('30 days');
--
-- Then adapt the two statements below, and run them one at a time in the same session.

-- Lists the cases of the route. With tenants, or with UUIDs as user ids, adapt the join to the way
-- in which docs/formats.md derives a principal.
CREATE TEMP TABLE cases AS
SELECT c.*, users.id AS user_id,
  idempotency.idempotency_key(c.principal_id::text, c.key::text, 'payment') AS request_key
FROM idempotency.idempotency_unknown_outcomes() AS c
LEFT JOIN users ON idempotency.idempotency_key('user', users.id::text) = c.principal_id
WHERE c.action = 'POST /checkouts';

-- Resolves the cases that have a payment, and releases the others. It is safe to repeat. But first
-- make sure that the handlers have ended, and that no row-level security policy hides payments from
-- you, because the retry of a released case pays again.
SELECT payments.id IS NOT NULL AS paid, count(*) FILTER (WHERE CASE
  WHEN payments.id IS NULL
  THEN idempotency.idempotency_release_case(c.principal_id, c.key, c.created_at)
  ELSE idempotency.idempotency_resolve_case(c.principal_id, c.key, c.created_at, 201,
    jsonb_build_object('payment', payments.id))
  END) AS settled
FROM cases AS c
LEFT JOIN payments USING (request_key)
GROUP BY 1;
