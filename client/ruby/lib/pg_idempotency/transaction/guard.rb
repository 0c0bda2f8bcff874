# Makes a handler's statements behave inside of the request's transaction as they would without it.
require 'English'
require 'pg_idempotency/base/errors'
require 'pg_idempotency/base/failure'
require 'pg_idempotency/base/limits'
require 'pg_idempotency/base/sql_text'
require 'pg_idempotency/transaction/advisory_locks'
require 'pg_idempotency/transaction/local_state'
require 'pg_idempotency/transaction/transaction_modes'

class PgIdempotency
  # Each transaction of the handler is a savepoint, and so is each statement outside of them. If the
  # handler cannot go on, the request cannot commit, and no further statement is sent, even if the
  # handler rescues the error. The handler is at one of these places:
  #
  #   :between      outside of its transactions
  #   :statement    in the savepoint of a statement that runs or has failed
  #   :pipeline     after statements in a pipeline, which has no room for savepoints
  #   :transaction  in a transaction
  #
  # The savepoint of a finished statement is released with the next command that we send.
  class Guard
    SAVEPOINT = "SAVEPOINT #{SqlText::SAVEPOINT_PREFIX}statement".freeze
    WRITE_TAG = /\A(?:INSERT \d+|UPDATE|DELETE|MERGE|COPY) [1-9]/
    HIDDEN_ERROR = 'rescued an error of the database inside of a transaction block, so that ' \
                   'block is rolled back. Rescue outside of it, or use requires_new: true.'.freeze
    # A session caches the ids of 64 subtransactions, and two of them are ours.
    CACHED_COMMITS = 62
    OVERFLOW = "committed more than #{CACHED_COMMITS} writes in one request. Each is a " \
               'savepoint, and so many slow down the other sessions of the database. Wrap them ' \
               'in one transaction, or give the route the rule atomic: false.'.freeze

    # The exception that ends the request, if it is doomed.
    attr_reader :verdict

    # The SQLSTATEs of all statements that have failed.
    attr_reader :sqlstates

    def initialize(adapter, driver, session, constraints, log)
      @adapter = adapter
      @driver = driver
      @modes = TransactionModes.new(driver, session.isolation)
      @log = log
      @locks = AdvisoryLocks.new
      @local = LocalState.new(driver)
      @constraints = constraints
      @thread = Thread.current
      @place = :between
      @release_is_due = false
      @bundle = nil # the Bundle whose results are not all read
      @is_used = false
      @committed_writes = 0
      @verdict = nil
      @sqlstates = []
    end

    def used? = @is_used
    def committed_a_write? = @committed_writes.positive?
    def in_transaction? = @place == :transaction
    def handler_thread? = @thread == Thread.current
    def changed_session? = @locks.used? || @local.changed_session?

    # A doomed handler cannot run the statements that release its locks.
    def left_locks? = !@verdict.nil? && @locks.used?

    # Watches one statement of the handler. The block gets the text to send, and sends it. If the
    # call has a Bundle, we may run the Bundle instead of the block.
    def statement(text, bundle = nil)
      doom(:control) if SqlText.control?(text)
      @is_used = true
      @locks.see(text)
      if bundle && plain?(text) && bundle.possible?(text)
        return unwatched { run_bundled(text, bundle) }
      end

      adapted = unwatched do
        prepare_for(text)
        @constraints.see(text)
        @modes.adapt(text) { doom(:isolation) }
      end
      result { yield adapted }
    ensure
      @locks.see(text)
    end

    def prepared_statement(name, bundle, &block)
      text = unwatched do
        next if @driver.pipeline?

        in_transaction? ? @driver.discard_results : recover
        @driver.prepared_text(name)
      end
      statement(text.to_s, bundle, &block)
    end

    # The block returns the result of a statement of the handler.
    def result(&block)
      value = noting_errors(&block)
      @local.wrote if write?(value)
      unwatched { end_statement } if @place == :statement && @driver.healthy?
      value
    end

    # The block begins the outermost transaction of the handler.
    def begin_transaction(isolation)
      doom(:isolation) if isolation && @modes.stricter?(isolation)
      unwatched { @locks.changed? ? settle : end_last_statement }
      yield.tap { @place = :transaction }
    end

    # The block creates a savepoint of Active Record.
    def create_savepoint(&block)
      unwatched { @driver.prefixing(take_release, &block) }
    end

    # Commits the handler's outermost transaction. The block releases its savepoint.
    def commit(savepoint, &release)
      unwatched do
        @driver.discard_results
        undo_hidden_error(savepoint) if @driver.failed?
        next end_unit { |checks| @driver.prefixing(checks, &release) } unless @local.any?

        end_unit
        release.call
      end
      @place = :between
    end

    # Rolls back the handler's outermost transaction. The block rolls back to its savepoint.
    def rollback
      yield
      forget_unit
      @place = :between
    end

    # Releases the last statement's savepoint, so that a nested request's rollback cannot undo it.
    def pause
      unwatched { settle } unless in_transaction?
    end

    # Call finish when the handler is done.
    def finish
      doom(:left_open) if in_transaction?
      unwatched do
        end_last_statement
        @local.end_request
      end
    end

    # Runs statements of our own, unless the request is doomed.
    def unwatched(&block)
      watcher = @driver.guard
      doom(:ended) if @verdict || noting_errors { @driver.idle? }
      @driver.guard = nil
      finish_bundle
      noting_errors(&block)
    ensure
      @driver.guard = watcher
    end

    # Dooms the request, because Active Record or the handler is about to close the connection.
    def connection_ends
      return unless handler_thread?

      @verdict ||= $ERROR_INFO if $ERROR_INFO.is_a?(StandardError)
      doom(:ended)
    end

    # Stops the handler, and keeps the request from committing. Only the first reason is reported.
    def doom(limit)
      @verdict ||= Limits.error(limit, @log)
      raise Halt, @verdict.message, cause: nil
    end

    private

    def write?(value)
      value.is_a?(PG::Result) && !value.cleared? && WRITE_TAG.match?(value.cmd_status)
    end

    def noting_errors
      yield
    rescue StandardError => e
      note(e)
      raise
    end

    def note(error)
      failure = Failure.of(error) or return
      @sqlstates |= [failure.sqlstate].compact
      @verdict ||= Limits.error(:no_transaction, @log) if failure.needs_no_transaction?
      # Without our transaction, Active Record would prepare a stale statement again by itself.
      @verdict ||= error if failure.ends_session? || failure.stale_plan?
    end

    # Whether the statement needs nothing from us but its savepoint and the deferred checks.
    def plain?(text)
      return false if in_transaction? || @driver.pipeline? || @locks.changed?

      !SqlText.declares_cursor?(text) && SqlText.settings(text).empty?
    end

    def run_bundled(text, bundle)
      end_last_statement
      @constraints.see(text)
      @bundle = bundle
      result, checks = bundle.run([*take_release, SAVEPOINT], @constraints.checks)
      finish_bundle
      checks.each(&:check)
      @local.wrote if write?(result)
      end_statement { nil } # the checks have run
      result
    end

    # Reads the remaining results of a Bundle. After an error or a timeout, that happens only when
    # the handler next uses the connection.
    def finish_bundle
      return unless @bundle

      @bundle.finish
      @place = :statement if @bundle.ran?('SAVEPOINT')
      @bundle = nil
    end

    def take_release
      commands = @release_is_due ? ["RELEASE #{SAVEPOINT}"] : []
      @release_is_due = false
      commands
    end

    def prepare_for(text)
      if @driver.pipeline?
        @place = :pipeline unless in_transaction?
      elsif !in_transaction?
        settle(SAVEPOINT)
        @place = :statement
        @local.see(text, in_transaction: false)
      else
        prepare_in_transaction(text)
      end
    end

    def prepare_in_transaction(text)
      @driver.discard_results
      return unless @driver.healthy?

      @driver.run(*take_release) if @release_is_due # Active Record has not begun its savepoint
      # The locks are taken again later, because the handler can roll this transaction back.
      @driver.run(AdvisoryLocks::KEEP) if @locks.changed?
      @local.see(text, in_transaction: true)
    end

    # Leaves the savepoint of the last statement, and sends the given commands in the same text.
    def settle(*following)
      end_last_statement
      statements = take_release
      statements << AdvisoryLocks::KEEP if @locks.changed?
      statements.concat(following)
      @driver.run(*statements) unless statements.empty?
      @locks.kept
    end

    # Ends a statement whose result we have not seen. If a deferred check fails now, the handler can
    # no longer be told, so the request is doomed.
    def end_last_statement
      recover
      return unless %i[statement pipeline].include?(@place)

      begin
        noting_errors { end_statement }
      rescue PG::Error
        doom(:late_violation)
      end
    end

    # Undoes the last statement if it has failed.
    def recover
      @driver.discard_results
      return unless @driver.failed?

      doom(:failed) unless @place == :statement # a rollback would take other work along
      @driver.run("ROLLBACK TO #{SAVEPOINT}")
      forget_unit
      leave_statement
    end

    def end_statement(&block)
      end_unit(&block)
      leave_statement
    end

    def leave_statement
      @release_is_due = true if @place == :statement
      @place = :between
    end

    # Does what COMMIT would do, at the point where the handler would have committed. If there is a
    # block, it gets the deferred checks and has to run them.
    def end_unit
      has_written = @local.wrote?
      checks = @constraints.checks
      if block_given?
        yield checks
      elsif checks.any?
        @driver.run_for_handler(*checks)
      end
      @constraints.forget
      @local.commit
      count_write if has_written
    end

    def count_write
      @committed_writes += 1
      @log.warn(OVERFLOW) if @committed_writes == CACHED_COMMITS + 1
    end

    def forget_unit
      @constraints.forget
      @local.forget
    end

    # The handler commits a failed transaction, so we roll it back, as PostgreSQL would.
    def undo_hidden_error(savepoint)
      @log.warn(HIDDEN_ERROR)
      @adapter.rollback_to_savepoint(savepoint)
      forget_unit
    end
  end
end
