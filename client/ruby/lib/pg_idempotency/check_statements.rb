# Fetches from idempotency_check_statement the SQL that checks deferred constraints before COMMIT,
# and leaves them deferred afterwards.
class PgIdempotency
  # The statements that check the deferred constraints of one database.
  # Every role can run them, but only the role of the service can fetch them.
  class CheckStatements
    FIND = <<~SQL.freeze
      SELECT proname::text
      FROM pg_catalog.pg_proc
      WHERE proname = 'idempotency_check_statement' AND pronamespace = $1::regnamespace
    SQL
    FETCH = <<~SQL.freeze
      SELECT %s.idempotency_check_statement(every)
      FROM (VALUES (false), (true)) AS choices (every)
      ORDER BY every
    SQL
    # The SQLSTATEs with which a fetched statement fails if privileges or the installation changed.
    OUTDATED = %w[42501 42883 3F000].freeze

    # Returns nil if the database is older than version 1.4.
    def self.find(driver, schema)
      new(*driver.column(format(FETCH, schema))) if driver.value(FIND, schema)
    end

    # The statement that runs the deferred checks that are due.
    attr_reader :due

    # Like due, but this statement also undoes the handler's SET CONSTRAINTS, on all tables.
    attr_reader :every

    def initialize(due, every)
      @due = due
      @every = every
    end
  end
end
