# The things that end with a COMMIT, but not with the release of a savepoint.
require 'pg_idempotency/sql_text'

class PgIdempotency
  # Deferred checks, local settings and cursors of one transaction or single statement of a handler.
  class LocalState
    # Not SET CONSTRAINTS ALL: that cannot be taken back, and the SQL-only installation would find
    # the open key. A name stands for all constraints of the schema that have it.
    CHECK_COMMANDS = <<~SQL.freeze
      WITH changed AS (
        SELECT relation FROM pg_catalog.pg_locks
        WHERE mode = 'RowExclusiveLock' AND pid = pg_catalog.pg_backend_pid()
      )
      SELECT pg_catalog.format(
        CASE WHEN pg_catalog.bool_and(condeferred)
          THEN 'SET CONSTRAINTS %1$s.%2$I IMMEDIATE; SET CONSTRAINTS %1$s.%2$I DEFERRED'
          ELSE 'SET CONSTRAINTS %1$s.%2$I IMMEDIATE'
        END, connamespace::pg_catalog.regnamespace, conname)
      FROM pg_catalog.pg_constraint
      WHERE conname <> 'idempotency_check_completed'
        AND pg_catalog.has_schema_privilege(connamespace, 'USAGE')
        AND (connamespace, conname) IN (
          SELECT connamespace, conname FROM pg_catalog.pg_constraint
          WHERE condeferrable AND (conrelid IN (TABLE changed) OR confrelid IN (TABLE changed)))
      GROUP BY connamespace, conname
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
      @request_settings = {} # the values before those that last for the request
      forget
    end

    def changed_session? = @changed_session || @request_settings.any?
    def wrote? = @wrote

    def wrote
      @wrote = true
    end

    # Call it before the statement runs. If a statement outside of a transaction only sets
    # something, that lasts for the request.
    def see(text, in_transaction:)
      @has_cursor ||= SqlText.declares_cursor?(text)
      settings = SqlText.settings(text)
      return if settings.empty?

      earlier_values = !in_transaction && SqlText.only_sets?(text) ? @request_settings : @settings
      settings.each do |setting|
        setting.local ? remember(setting.name, earlier_values) : keep(setting.name)
      end
    end

    # Raises the error that COMMIT would raise.
    def commit
      run_deferred_checks if @defers
      close_cursors if @has_cursor
      restore(@settings)
      forget
    end

    # The settings of the handler must not apply to idempotency_close.
    def end_request = restore(@request_settings)

    # A rollback ends all of it.
    def forget
      @settings = {} # the values before SET LOCAL
      @has_cursor = false
      @wrote = false
    end

    private

    def run_deferred_checks
      commands = @driver.column(CHECK_COMMANDS)
      @driver.run(*commands) if commands.any?
    end

    def remember(name, values)
      values[name] = @driver.value(READ_SETTING, name) unless values.key?(name)
    end

    def restore(values)
      values.reverse_each { |name, value| @driver.value(RESTORE_SETTING, name, value) }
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
