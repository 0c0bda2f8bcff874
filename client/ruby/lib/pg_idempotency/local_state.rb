# The things that end with a COMMIT, but not with the release of a savepoint.
require 'pg_idempotency/sql_text'

class PgIdempotency
  # Deferred checks, local settings and cursors of one transaction or single statement of a handler.
  class LocalState
    # Not SET CONSTRAINTS ALL: that cannot be taken back, and the SQL-only installation would find
    # the open key. A name stands for all constraints of the schema that have it.
    RUN_DEFERRED_CHECKS = <<~SQL.freeze
      DO $$
      DECLARE
        checked text;
        deferred_again text;
      BEGIN
        WITH written AS (
          SELECT relation FROM pg_catalog.pg_locks
          WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
        ), names AS (
          SELECT pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname) AS name,
            pg_catalog.bool_and(condeferred) AS is_deferred
          FROM pg_catalog.pg_constraint
          WHERE (connamespace, conname) IN (
              SELECT connamespace, conname FROM pg_catalog.pg_constraint
              WHERE condeferrable
                AND (conrelid IN (TABLE written) OR confrelid IN (TABLE written)))
            AND conname <> 'idempotency_check_completed'
            AND pg_catalog.has_schema_privilege(connamespace, 'USAGE')
          GROUP BY connamespace, conname
        )
        SELECT pg_catalog.string_agg(name, ','),
          pg_catalog.string_agg(name, ',') FILTER (WHERE is_deferred)
        INTO checked, deferred_again
        FROM names;
        IF checked IS NOT NULL THEN
          EXECUTE 'SET CONSTRAINTS ' || checked || ' IMMEDIATE';
        END IF;
        IF deferred_again IS NOT NULL THEN
          EXECUTE 'SET CONSTRAINTS ' || deferred_again || ' DEFERRED';
        END IF;
      END $$
    SQL
    READ_SETTING = 'SELECT pg_catalog.current_setting($1, true)'.freeze
    RESTORE_SETTING = <<~SQL.freeze
      SELECT pg_catalog.set_config($1, $2, true)
      WHERE pg_catalog.current_setting($1, true) IS DISTINCT FROM $2
    SQL
    CURSORS = "SELECT name FROM pg_catalog.pg_cursors WHERE NOT is_holdable AND name <> ''".freeze

    # defers says whether the database has a deferrable constraint.
    def initialize(driver, defers:)
      @driver = driver
      @defers = defers
      @changed_session = false
      forget
    end

    def changed_session? = @changed_session
    def wrote? = @wrote

    def wrote
      @wrote = true
    end

    # Call it before the statement runs.
    def see(text)
      @has_cursor ||= SqlText.declares_cursor?(text)
      SqlText.settings(text).each do |setting|
        setting.local ? remember(setting.name) : keep(setting.name)
      end
    end

    # Raises the error that COMMIT would raise.
    def commit
      @driver.run(RUN_DEFERRED_CHECKS) if @defers
      close_cursors if @has_cursor
      @settings.reverse_each { |name, value| @driver.value(RESTORE_SETTING, name, value) }
      forget
    end

    # A rollback ends all of it.
    def forget
      @settings = {} # the values before SET LOCAL
      @has_cursor = false
      @wrote = false
    end

    private

    def remember(name)
      @settings[name] = @driver.value(READ_SETTING, name) unless @settings.key?(name)
    end

    def keep(name)
      @settings.delete(name)
      @changed_session = true
    end

    def close_cursors
      @driver.column(CURSORS).each { |name| @driver.run("CLOSE #{@driver.quote_name(name)}") }
    end
  end
end
