# Watches the statements of a handler.
require 'English'
require 'pg_idempotency/advisory_locks'
require 'pg_idempotency/failure'
require 'pg_idempotency/sql_text'

class PgIdempotency
  # Each statement outside of the handler's own transactions gets a savepoint, so a failure undoes
  # only that statement. If the handler cannot go on in our transaction, the request is doomed: no
  # further statement is sent, and nothing commits, even if the handler rescues the error.
  class Guard
    # Leaves the handler. It is not a StandardError, or "rescue => e; retry" would never end.
    class Doomed < Exception; end # rubocop:disable Lint/InheritException

    SAVEPOINT = "SAVEPOINT #{SqlText::SAVEPOINT_PREFIX}statement".freeze
    CONTROL = 'controls a transaction with SQL, but a keyed request is one transaction. ' \
              'Use the method transaction of Active Record.'.freeze
    ENDED = 'ended the transaction or the connection of its request, so nothing was committed. ' \
            'Leave both open.'.freeze
    LEFT_OPEN = 'left a transaction open, so nothing was committed. ' \
                'Use the method transaction with a block.'.freeze
    FAILED = 'went on after an error that ended its transaction, so nothing was committed. ' \
             'Put the call that can fail into a transaction block, and rescue outside it.'.freeze

    # The last transient Failure that the handler got.
    attr_reader :failure

    def initialize(connection, raw, log)
      @connection = connection
      @raw = raw
      @log = log
      @locks = AdvisoryLocks.new
      @used = false
      @failure = nil
      @doom = nil # the exception that ends the request
      @thread = nil # of the handler, while it runs
      @depth = nil # the number of open transactions that are not the handler's
      # The savepoint before the last statement: :none, :succeeded if we saw that the statement
      # did, or else :unsettled.
      @savepoint = :none
    end

    # Whether the handler ran a statement.
    def used? = @used

    # A doomed handler cannot run the statements that release its locks.
    def left_locks? = !@doom.nil? && @locks.used?

    def handler_thread? = @thread == Thread.current
    def between_transactions? = !@thread.nil? && @connection.open_transactions <= @depth

    # Runs the handler and returns its result. Raises an error if the request is doomed.
    def watch
      @depth = @connection.open_transactions
      @thread = Thread.current
      outer = @raw.idempotency
      @raw.idempotency = self
      begin
        result = yield
        finish
      rescue Doomed
        # The reason is raised below, so that Doomed does not become its cause.
      ensure
        @thread = nil
        @raw.idempotency = outer
      end
      raise @doom if @doom

      result
    end

    # The block sends a statement of the handler.
    def statement(text)
      doom(CONTROL) if SqlText.control?(text)
      @used = true
      @locks.see(text)
      checked { protect }
      yield.tap { @savepoint = :succeeded if @savepoint == :unsettled && healthy? }
    rescue PG::Error => e
      note(text, e)
      raise
    ensure
      @locks.see(text)
    end

    # The block begins or ends a savepoint of Active Record.
    def savepoint_command
      return yield unless @thread

      checked do
        recover
        release
        yield
      end
    end

    # Takes note of a statement that has run, and of its exception, if it had one.
    def note(text, exception)
      return unless @thread

      @locks.see(text)
      failure = Failure.of(exception)
      return unless failure&.transient?

      @failure = failure
      # Without our transaction, Active Record would prepare a stale statement again by itself.
      @doom ||= exception if failure.lost? || failure.stale_plan?
    end

    # Active Record or the handler is about to close the connection.
    def connection_ends
      return unless handler_thread?

      @doom ||= $ERROR_INFO if $ERROR_INFO.is_a?(StandardError)
      doom(ENDED)
    end

    # PostgreSQL takes the COMMIT of a failed transaction for a ROLLBACK, and reports no error.
    def check_commit
      raise "#{@log.route} #{FAILED}" if failed?
    end

    private

    def healthy? = @raw.transaction_status == PG::PQTRANS_INTRANS
    def failed? = @raw.transaction_status == PG::PQTRANS_INERROR
    def pipeline? = @raw.respond_to?(:pipeline_status) && @raw.pipeline_status.nonzero?

    # The first reason counts.
    def doom(reason)
      @doom ||= RuntimeError.new("#{@log.route} #{reason}")
      raise Doomed, @doom.message, cause: nil
    end

    # Runs statements of our own, unless the request is doomed.
    def checked
      doom(ENDED) if @doom || @raw.transaction_status == PG::PQTRANS_IDLE
      @raw.idempotency = nil
      yield
    ensure
      @raw.idempotency = self if @thread
    end

    def protect
      doom(ENDED) if @connection.open_transactions < @depth
      if pipeline? # it has no room for our statements
        @savepoint = :succeeded unless @savepoint == :none
      elsif between_transactions?
        recover
        renew if healthy?
      elsif @locks.changed? && healthy?
        @raw.exec(AdvisoryLocks::KEEP) # and again later, because this transaction can roll back
      end
    end

    # Undoes the last statement if it has failed.
    def recover
      @raw.discard_results if @raw.transaction_status == PG::PQTRANS_ACTIVE
      return if @savepoint == :none || !failed?

      doom(FAILED) if @savepoint == :succeeded # a rollback would take that statement along
      @raw.exec("ROLLBACK TO #{SAVEPOINT}")
    end

    def renew
      release(SAVEPOINT)
      @savepoint = :unsettled
    end

    # Makes the last statement, and the locks of the handler, safe from later rollbacks.
    def release(*following)
      statements = []
      statements << "RELEASE #{SAVEPOINT}" unless @savepoint == :none
      if @locks.changed? && between_transactions? && healthy?
        statements << AdvisoryLocks::KEEP
        @locks.kept
      end
      statements.concat(following)
      @savepoint = :none
      @raw.exec(statements.join('; ')) unless statements.empty?
    end

    def finish
      checked do
        doom(LEFT_OPEN) if @connection.open_transactions > @depth
        doom(ENDED) if @connection.open_transactions < @depth
        recover
        doom(FAILED) if failed?
      end
    end
  end
end
