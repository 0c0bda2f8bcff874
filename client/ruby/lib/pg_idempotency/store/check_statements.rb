# Fetches from idempotency_check_statement the SQL that checks deferred constraints before COMMIT,
# and leaves them deferred afterwards.
class PgIdempotency
  # The statements that check the deferred constraints of one database.
  # Every role can run them, but only the role of the service can fetch them.
  class CheckStatements
    FETCH = <<~SQL.freeze
      SELECT %s.idempotency_check_statement(every)
      FROM (VALUES (false), (true)) AS choices (every)
      ORDER BY every
    SQL
    # The SQLSTATEs with which a fetched statement fails if privileges or the installation changed.
    OUTDATED = %w[42501 42883 3F000].freeze

    def self.fetch(driver, schema) = new(*driver.column(format(FETCH, schema)))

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
