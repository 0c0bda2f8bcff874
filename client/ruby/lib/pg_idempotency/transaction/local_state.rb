# Ends a handler's local settings and cursors, as COMMIT would but releasing a savepoint does not.
require 'pg_idempotency/base/sql_text'

class PgIdempotency
  # The local settings and cursors of one transaction or single statement of a handler.
  class LocalState
    READ_SETTING = 'SELECT pg_catalog.current_setting($1, true)'.freeze
    RESTORE_SETTING = <<~SQL.freeze
      SELECT pg_catalog.set_config($1, $2, true)
      WHERE pg_catalog.current_setting($1, true) IS DISTINCT FROM $2
    SQL
    CURSORS = "SELECT name FROM pg_catalog.pg_cursors WHERE NOT is_holdable AND name <> ''".freeze

    def initialize(driver)
      @driver = driver
      @changed_session = false
      @request_settings = {} # the earlier values of settings that last for the request
      forget
    end

    def changed_session? = @changed_session || @request_settings.any?
    def wrote? = @wrote

    # Whether a cursor or a local setting has to be ended, so that commit sends a statement.
    def any? = @has_cursor || @settings.any?

    def wrote
      @wrote = true
    end

    # Call see before the statement runs. If a statement outside of a transaction only changes
    # settings, they last for the whole request.
    def see(text, in_transaction:)
      @has_cursor ||= SqlText.declares_cursor?(text)
      settings = SqlText.settings(text)
      return if settings.empty?

      earlier_values = !in_transaction && SqlText.only_sets?(text) ? @request_settings : @settings
      settings.each do |setting|
        setting.local ? remember(setting.name, earlier_values) : keep(setting.name)
      end
    end

    def commit
      close_cursors if @has_cursor
      restore(@settings)
      forget
    end

    # Restores the settings that lasted for the request, so that they do not apply to
    # idempotency_close.
    def end_request = restore(@request_settings)

    # After a rollback there is nothing to restore, because PostgreSQL ends settings and cursors
    # itself.
    def forget
      @settings = {} # the values before SET LOCAL
      @has_cursor = false
      @wrote = false
    end

    private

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
