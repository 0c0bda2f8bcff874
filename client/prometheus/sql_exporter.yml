# Measures the cleanup for alerts.yml. This is a configuration for Debian's prometheus-sql-exporter
# (github.com/justwatchcom/sql_exporter). Copy it to /etc/prometheus-sql-exporter.yml, fill in your
# connection, and let Prometheus scrape port 9237.
#
# As a superuser, create the exporter's role, which can read no response:
#
#   CREATE ROLE exporter LOGIN PASSWORD 'change-me';
#   GRANT USAGE ON SCHEMA idempotency TO exporter;
#   GRANT EXECUTE ON FUNCTION idempotency.idempotency_stats TO exporter;
#   GRANT SELECT (expires_at) ON idempotency.idempotency_keys TO exporter;
#
# With row-level security, this role also needs a policy that shows it all keys. Otherwise it sees
# no expired key, and the alert stays silent.
jobs:
  - name: idempotency
    interval: 1m
    connections:
      - postgres://exporter:change-me@localhost:5432/shop
    queries:
      # The metric is a point in time and not a delay, so that a stale result also fires the alert.
      # It is 0 if idempotency_stats() has given up its search.
      - name: idempotency_cleaned_until
        help: All keys that expired before this Unix time are deleted.
        values: [seconds]
        query: |
          SELECT coalesce(
            date_part('epoch', CASE WHEN expired = 0 THEN now() ELSE earliest_expiry END),
            0) AS seconds
          FROM idempotency.idempotency_stats()
