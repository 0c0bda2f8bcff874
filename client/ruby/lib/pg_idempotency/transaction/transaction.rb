# The transaction of one attempt, on the connection that the models of the handler use.
require 'pg_idempotency/base/compat'
require 'pg_idempotency/store/store'
require 'pg_idempotency/transaction/deferred_constraints'
require 'pg_idempotency/transaction/guard'
require 'pg_idempotency/transaction/hooks'
require 'pg_idempotency/transaction/outside_writes'

class PgIdempotency
  # The state of a Transaction is one of these:
  #
  #   :open         we send the statements
  #   :lent         the handler runs, and the Guard sees its statements
  #   :undone       the work of the handler is rolled back, and the key is still ours
  #   :committed    the work of the handler is in the database
  #   :rolled_back  the work is undone, although the handler's error response may be stored
  #   :in_doubt     COMMIT has had no reply, because the connection was lost or a timeout came
  #   :left         the transaction was rolled back when the first step began
  class Transaction
    UNFINISHED = %i[open lent undone].freeze
    SESSION = <<~SQL.freeze
      pg_catalog.current_setting('role') AS role,
      pg_catalog.current_setting('transaction_isolation') AS isolation
    SQL
    RESTORE_ROLE = "SELECT pg_catalog.set_config('role', $1, true)".freeze
    LATE_WRITE = 'committed nothing: something wrote after its response was stored.'.freeze
    STALE_PLAN = '0A000'.freeze

    # The facts about the session when the request began.
    Session = Struct.new(:role, :isolation, keyword_init: true)

    attr_reader :state, :hooks

    # The error of idempotency_open or idempotency_close, as opposed to one of the handler's work.
    attr_reader :call_error

    def initialize(lease, log)
      @lease = lease
      @log = log
      @driver = lease.driver(log)
      @adapter = Compat::Adapter.of(lease.connection)
      @outer_guard = @driver.guard # a handler can send a request through the middleware
      @outer_guard&.pause
      @depth = @adapter.open_transactions # an application's transactional tests have one
      @hooks = Hooks.new(Compat::Placeholder.push(@adapter), lease, log)
      @session = nil
      @constraints = nil
      @guard = nil
      @call_error = nil
      @replaces_connection = false
      @state = :open
      watch(nil)
    end

    # Whether open has met a read-only server, and the next attempt gets another connection.
    def replaces_connection? = @replaces_connection

    def used? = @state == :left || @guard.used?
    def sqlstates = @guard ? @guard.sqlstates : []
    def undid_a_commit? = @state == :rolled_back && @guard&.committed_a_write?

    # Begins the transaction with a call of idempotency_open, and returns the reply. request is a
    # SealedRequest.
    def open(store, request, step, previous)
      start = outermost? ? 'BEGIN' : "SAVEPOINT #{savepoint(:request)}"
      handler = "SAVEPOINT #{savepoint(:handler)}"
      defers = "CASE WHEN next = 'run' THEN #{store.deferrable_text}::text END AS defers"
      row = nil
      reply = request.open(step: step) do |members, is_repeated|
        row = nil
        call = store.open(members, previous, SESSION, defers)
        first = is_repeated ? "RELEASE #{handler}" : start
        @driver.batch(first, call, handler, key_wait: store.key_wait) do |result|
          row ||= result.first
        end
        Store::Reply.of(row)
      end
      @session = Session.new(**Session.members.to_h { |name| [name, Driver.text(row[name.to_s])] })
      exist = row['defers'] == 'true'
      @constraints = DeferredConstraints.new(store.checks(@driver), exist: exist)
      reply
    rescue PG::Error => e
      @replaces_connection = @lease.replace_read_only(e)
      raise @call_error = e
    end

    # Runs the handler, and returns its result. Raises an error if the request must not commit.
    def lend(&handler)
      @guard = Guard.new(@adapter, @driver, @session, @constraints, @log)
      result = while_lent(&handler)
      raise @guard.verdict if @guard.verdict

      result
    end

    # Ends the transaction for the first step, or stops the handler if that would lose its work.
    def leave
      @guard.doom(:step_in_transaction) if @guard.in_transaction?
      @guard.finish
      @guard.doom(:work_before_steps) if hooks.any? || @guard.changed_session? || undo_writes
      finish
      @state = :left
    end

    # Calls idempotency_close, commits if the reply says so, and returns the reply.
    def close(statement)
      role = Driver::Statement.new(RESTORE_ROLE, [@session.role])
      outermost? ? close_with_commit(role, statement) : close_then_commit(role, statement)
    end

    def undo_and_close(statement)
      @state = :undone
      hooks.drop
      close_then_commit("ROLLBACK TO #{savepoint(:handler)}", statement)
    end

    def commit
      outcome = @state == :undone ? :rolled_back : :committed
      @state = :in_doubt
      check_commit(@driver.run(outermost? ? 'COMMIT' : "RELEASE #{savepoint(:request)}"))
      @state = outcome
    rescue PG::Error => e
      raise_commit_error(e, is_closed: true)
    end

    # Rolls back what is not committed, and gives the connection back.
    def finish
      return if @state == :left

      watch(nil)
      hooks.detach
      begin
        is_reusable = clean_up
      ensure # a timeout must not leave an open transaction in the pool
        @state = :rolled_back if UNFINISHED.include?(@state)
        watch(@outer_guard)
        is_reusable ? @adapter.clear_query_cache : @lease.discard(@adapter)
        @lease.release
      end
    end

    private

    def outermost? = @depth.zero?
    def savepoint(purpose) = "#{SqlText::SAVEPOINT_PREFIX}#{purpose}_#{@depth}"

    def watch(guard)
      @adapter.idempotency = guard
      @driver.guard = guard
    end

    def while_lent(&handler)
      @state = :lent
      watch(@guard)
      result = OutsideWrites.watch(-> { @log if @state == :lent }, &handler)
      @guard.finish if @state == :lent
      result
    rescue Halt, StandardError
      raise unless @guard.verdict # it is raised later, so that this does not become its cause
    ensure
      take_back if @state == :lent
    end

    def take_back
      watch(nil)
      @state = :open
    end

    # Rolls back the handler's work, and returns whether the handler had written anything.
    def undo_writes
      return false unless @guard.used?

      @guard.unwatched do
        writers = @driver.writers
        @driver.run("ROLLBACK TO #{savepoint(:handler)}")
        (writers - @driver.writers).any?
      end
    end

    # Sends idempotency_close and COMMIT in one round trip. That is safe, because the server refuses
    # a COMMIT that it has not asked for.
    def close_with_commit(*statements)
      reply = nil
      @state = :in_doubt
      @driver.batch(*statements, 'COMMIT') do |result|
        reply = Store::Reply.of(result.first) if result.fields.include?('next')
        check_commit(result)
      end
      @state = reply.next == 'commit' ? :committed : :rolled_back
      reply
    rescue PG::Error => e
      @call_error = e if reply.nil?
      raise_commit_error(e, is_closed: !reply.nil?) if reply.nil? || reply.next == 'commit'

      @state = :open
      reply
    end

    def close_then_commit(*statements)
      last = nil
      @driver.batch(*statements) { |result| last = result }
      Store::Reply.of(last.first).tap { |reply| commit if reply.next == 'commit' }
    rescue PG::Error => e
      @call_error = e unless last&.fields&.include?('next')
      raise
    end

    # After idempotency_close, 25006 means that something tried to write late, and not that
    # PostgreSQL is read-only.
    def raise_commit_error(error, is_closed:)
      @state = :open unless Failure.of(error).lost?
      raise error unless is_closed && error.is_a?(PG::ReadOnlySqlTransaction)

      raise Refused, "#{@log.route} #{LATE_WRITE}", cause: nil
    end

    # PostgreSQL takes the COMMIT of a failed transaction for a ROLLBACK, and reports no error.
    def check_commit(result)
      return unless result.cmd_status == 'ROLLBACK'

      @state = :open
      raise Refused, "#{@log.route} committed nothing: PostgreSQL has rolled back the transaction."
    end

    # Returns whether the connection can serve another request.
    def clean_up
      return false if @state == :in_doubt || @driver.busy? || @driver.pipeline?

      roll_back if UNFINISHED.include?(@state)
      @driver.run('SELECT pg_catalog.pg_advisory_unlock_all()') if @guard&.left_locks?
      forget_prepared_statements if sqlstates.include?(STALE_PLAN)
      outermost? ? @driver.idle? : @driver.healthy?
    rescue PG::Error
      false
    end

    # After a migration, a prepared statement would fail in the client's retry too.
    def forget_prepared_statements = @driver.with_deadline { @adapter.clear_cache! }

    def roll_back
      return if @driver.idle?
      return @driver.run('ROLLBACK') if outermost?

      @driver.run("ROLLBACK TO #{savepoint(:request)}", "RELEASE #{savepoint(:request)}")
    end
  end
end
