-- Whether the table c is ours, also if it has lost a column.
(SELECT count(*) > 3 FROM pg_attribute WHERE attrelid = c.oid
  AND attname IN ('principal_id', 'key', 'request_sha256', 'response_status', 'expires_at'))
