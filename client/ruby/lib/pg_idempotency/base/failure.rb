# Classifies the errors that the gem pg raises, such as a lost connection or a timeout.
require 'pg_idempotency/base/limits'

class PgIdempotency
  # A PG::Error, which may have been raised directly or be the cause of another exception.
  class Failure
    LOST = %w[08006 57P01 57P02 57P03 57P04 57P05].freeze
    BUSY = %w[55P03 57014 53300].freeze
    FULL_SERVER = /too many (?:clients|connections)|connection slots are reserved/
    TIMED_OUT = %w[25P03 25P04].freeze
    # The errors of a statement that cannot run in a transaction, such as VACUUM or a procedure that
    # commits.
    NEEDS_NO_TRANSACTION = %w[25001 2D000].freeze
    BROKEN_RULES = %w[IK003 IK004 IK007].freeze
    # The SQLSTATE for a response that is refused only with atomic: true, such as a 307 after a
    # write. With own commits, the write stays and the client gets the response.
    OF_ONE_TRANSACTION = 'IK004'.freeze

    # Returns nil if neither the exception nor one of its causes is a PG::Error.
    def self.of(exception)
      error = exception
      error = error.cause until error.nil? || error.is_a?(PG::Error)
      error && new(error)
    end

    def initialize(error)
      @error = error
    end

    def sqlstate = field(PG::PG_DIAG_SQLSTATE)

    def lost?
      return LOST.include?(sqlstate) if sqlstate

      @error.is_a?(PG::ConnectionBad) || @error.is_a?(PG::UnableToSend) || closed?
    end

    # Whether a lock, a time limit or a full server is the cause, none of which is an outage. libpq
    # reports no SQLSTATE for a failed login.
    def busy? = sqlstate ? BUSY.include?(sqlstate) : FULL_SERVER.match?(@error.message.b)

    def denied? = sqlstate == '42501'
    def message = field(PG::PG_DIAG_MESSAGE_PRIMARY)

    def timed_out? = TIMED_OUT.include?(sqlstate)
    def ends_session? = lost? || timed_out?
    def needs_no_transaction? = NEEDS_NO_TRANSACTION.include?(sqlstate)

    # Whether a migration has changed a table since the statement was prepared.
    def stale_plan?
      sqlstate == '0A000' && field(PG::PG_DIAG_SOURCE_FUNCTION) == 'RevalidateCachedQuery'
    end

    # The server's message and hint if it has refused the handler's response, and otherwise nil.
    def advice
      return unless BROKEN_RULES.include?(sqlstate)

      remedy = Limits::OWN_COMMITS if sqlstate == OF_ONE_TRANSACTION
      ["#{field(PG::PG_DIAG_MESSAGE_PRIMARY)}.", field(PG::PG_DIAG_MESSAGE_HINT), *remedy].join(' ')
    end

    private

    # If a write to the socket fails, the driver raises a plain PG::Error, so we ask the connection.
    def closed?
      connection = @error.connection or return false
      connection.finished? || connection.status == PG::CONNECTION_BAD
    end

    def field(code) = @error.result&.error_field(code)
  end
end
