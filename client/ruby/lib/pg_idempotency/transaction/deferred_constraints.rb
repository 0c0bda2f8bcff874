# Decides how to check deferred constraints when a handler's commit only releases a savepoint.
require 'pg_idempotency/base/sql_text'

class PgIdempotency
  # Knows when the deferred constraints of one attempt need a check.
  # Even a SELECT can write, so each statement makes a check due.
  class DeferredConstraints
    # statements are the CheckStatements. exist says whether the database had a deferrable
    # constraint when the attempt began.
    def initialize(statements, exist:)
      @statements = statements
      @exist = exist
      forget
    end

    def see(text)
      @is_due = true
      @exist = true if SqlText.can_define?(text)
      @modes_changed = true if SqlText.sets_constraints?(text)
    end

    # The commands that raise the error that COMMIT would raise.
    def checks
      return [] unless @is_due && @exist

      [@modes_changed ? @statements.every : @statements.due]
    end

    # Call forget when the checks have passed, or the work is rolled back.
    def forget
      @is_due = false
      @modes_changed = false
    end
  end
end
