# Errors of the database, as the driver reports them.
class PgIdempotency
  # An exception that comes from the database.
  class Failure
    attr_reader :exception, :sqlstate, :detail

    # Returns nil if it does not.
    def self.of(exception)
      error = exception
      error = error.cause until error.nil? || error.is_a?(PG::Error)
      error && new(exception, error)
    end

    def initialize(exception, error)
      @exception = exception
      @sqlstate = error.result&.error_field(PG::PG_DIAG_SQLSTATE)
      @detail = error.result&.error_field(PG::PG_DIAG_MESSAGE_DETAIL)
      @stale_plan = @sqlstate == '0A000' && error.result.error_field(PG::PG_DIAG_SOURCE_FUNCTION) == 'RevalidateCachedQuery'
      @lost = @sqlstate ? @sqlstate.start_with?('08', '57P', '25P03') : [PG::ConnectionBad, PG::UnableToSend].any? { |kind| error.is_a?(kind) }
    end

    def lost? = @lost

    # A migration has changed a table since the statement was prepared.
    def stale_plan? = @stale_plan

    # The cause is not in the request, so a response that comes from it is not final. The server may also be overloaded, too slow or read-only.
    def transient? = temporary? || lost? || sqlstate.to_s.start_with?('53', '57', '25006')

    # The transaction was rolled back, and running it again may succeed. After 25P03, the handler would wait too long again.
    def temporary?
      return true if stale_plan?

      sqlstate != '25P03' && (lost? || %w[40001 40P01 55P03].include?(sqlstate))
    end
  end
end
