# Handles the isolation levels and constraint modes that a handler asks for with atomic: true.
require 'pg_idempotency/base/sql_text'

class PgIdempotency
  # Rewrites the commands that would work in the handler's own transaction, but not in a savepoint
  # of ours.
  class TransactionModes
    LEVELS = ['read uncommitted', 'read committed', 'repeatable read', 'serializable'].freeze
    SET_LEVEL = /
      \bSET\s+(?:(?:LOCAL|SESSION)\s+)?TRANSACTION\s+ISOLATION\s+LEVEL\s+
      (?:READ\s+(?:UN)?COMMITTED|REPEATABLE\s+READ|SERIALIZABLE)\b
    /ix
    CHECK_ALL = /\bSET\s+CONSTRAINTS\s+ALL\s+IMMEDIATE\b/i
    # Builds a SET CONSTRAINTS that names every deferrable constraint except ours. The query returns
    # no row unless the database has the SQL-only installation.
    CHECK_ALL_BUT_OURS = <<~SQL.freeze
      SELECT coalesce(
        'SET CONSTRAINTS ' || pg_catalog.string_agg(DISTINCT name, ', ') FILTER (WHERE is_named) || ' IMMEDIATE',
        'DO $$ BEGIN END $$')
      FROM pg_catalog.pg_constraint,
        pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname) AS name,
        LATERAL (SELECT conname <> 'idempotency_check_completed'
          AND pg_catalog.has_schema_privilege(connamespace, 'USAGE')
          AND NOT pg_catalog.pg_is_other_temp_schema(connamespace)) AS chosen (is_named)
      WHERE condeferrable
      HAVING pg_catalog.bool_or(conname = 'idempotency_check_completed')
    SQL

    # level is the isolation level of the request, as PostgreSQL writes it.
    def initialize(driver, level)
      @driver = driver
      @level = level
    end

    # Whether level, such as :read_committed, is stricter than the request's. An unknown level is.
    def stricter?(level)
      rank = LEVELS.index(level.to_s.downcase.split(/[\s_]+/).join(' '))
      rank.nil? || rank > LEVELS.index(@level)
    end

    # Returns the SQL to send in place of text. Yields if text asks for a stricter isolation level.
    def adapt(text)
      with_our_level = SqlText.replace(text, SET_LEVEL) do |command|
        yield if stricter?(command[/LEVEL\s+(.*)/im, 1])
        "SET TRANSACTION ISOLATION LEVEL #{@level}"
      end
      SqlText.replace(with_our_level, CHECK_ALL) { |command| check_all_but_ours || command }
    end

    private

    # The SQL-only installation has a deferred trigger that refuses a key which is still open, so
    # SET CONSTRAINTS ALL IMMEDIATE must leave that trigger out.
    def check_all_but_ours
      @driver.value(CHECK_ALL_BUT_OURS) if @driver.healthy? && !@driver.pipeline?
    end
  end
end
