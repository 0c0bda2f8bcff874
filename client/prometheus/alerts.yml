# Alerting rules for Prometheus. Add this file to rule_files in prometheus.yml.
#
# The first two rules need PrometheusObserver in your service, and the last two need
# sql_exporter.yml, which is beside this file.
groups:
  - name: idempotency
    rules:
      # increase() needs two scrapes, so the part after "or" covers a process that has failed before
      # its first scrape.
      - alert: IdempotencyFailures
        expr: |
          increase(idempotency_failures_total[10m]) > 0
          or (idempotency_failures_total > 0
            unless last_over_time(idempotency_failures_total[1d] offset 5m))
        labels:
          severity: warning
        annotations:
          summary: Requests have failed on {{ $labels.instance }}.
          description: >-
            The service's log has the cause and the correlation id of each failure, and
            idempotency_events_total{event="failed"} has the actions. If the cause is in the
            database, run idempotency-doctor.

      - alert: IdempotencyMissingSecretOrOpenCase
        expr: |
          increase(idempotency_unknown_outcomes_total[10m]) > 0
          or (idempotency_unknown_outcomes_total > 0
            unless last_over_time(idempotency_unknown_outcomes_total[1d] offset 5m))
        labels:
          severity: critical
        annotations:
          summary: Retries get 409 outcome_unknown from {{ $labels.instance }}.
          description: >-
            Search the service's log for "cannot be opened". If that line names a secret that the
            process lacks, add the secret, after a comma, to the option secret or to
            IDEMPOTENCY_SECRET. Without such a line, a handler with its own commits may have written
            before it failed, which cannot happen with Stage. Then settle the keys that
            idempotency_open_cases() counts, as docs/existing.md describes.

      # In a partitioned table, a key can also wait for idempotency.partition_interval plus a day.
      # Add that time to the limit. Also raise the limit if your cleanup runs only hourly or less.
      - alert: IdempotencyCleanupBehind
        expr: time() - sql_idempotency_cleaned_until > 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Expired keys in {{ $labels.database }} are not being deleted.
          description: >-
            Run idempotency-doctor, which says how to repair the cleanup. If it finds nothing, read
            the log of the SQL exporter, which repeats its last result while its query fails.

      - alert: IdempotencyCleanupNotMeasured
        expr: absent(sql_idempotency_cleaned_until)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Nothing tells Prometheus whether expired keys are deleted.
          description: >-
            Run prometheus-sql-exporter with sql_exporter.yml, and scrape it. If your monitoring
            runs idempotency-doctor instead, delete this rule.
