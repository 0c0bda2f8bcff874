# The transaction of one attempt, on the connection that the models of the handler use.
require 'active_support/core_ext/module/delegation'
require 'pg_idempotency/extensions'
require 'pg_idempotency/guard'
require 'pg_idempotency/hooks'

class PgIdempotency
  # Handlers see the database as they would without it: their transactions are savepoints, and a statement that fails undoes only itself.
  class Transaction
    # The threads that a handler starts belong to its group.
    class Threads < ThreadGroup
      attr_accessor :log
    end

    READS = /\A\s*(SELECT|BEGIN|COMMIT|ROLLBACK|SAVEPOINT|RELEASE|SHOW|SET)\b/i
    # A savepoint gets an id when it writes, and has a lock on it until it ends.
    WRITERS = "SELECT transactionid::text FROM pg_locks WHERE locktype = 'transactionid' AND pid = pg_backend_pid()".freeze

    # Sees each statement of this process.
    ActiveSupport::Notifications.subscribe('sql.active_record') do |*, event|
      guard = event[:connection].idempotency if event[:connection].is_a?(AdapterExtension)
      threads = Thread.current.group
      if guard
        guard.note(event[:sql], event[:exception_object])
      elsif threads.is_a?(Threads) && !READS.match?(event[:sql])
        threads.log&.warn('wrote to another database or in another thread, which is outside the transaction of the request. ' \
                          'Write there in after_commit, or name the database in connection_class.')
      end
    end

    # Whether the handler ran a statement, and its last transient failure.
    delegate :used?, :failure, to: :@guard
    # The callbacks after_commit, if it has committed.
    attr_reader :hooks

    # Rolls back at the end, unless the block has committed. The hooks run when the connection is back in the pool.
    def self.open(connection_class, log)
      transaction = nil
      pool = connection_class.connection_pool
      pool.with_connection do |connection|
        transaction = new(connection, log)
        yield transaction
      ensure
        transaction&.close
      end
    ensure
      transaction&.hooks&.run(pool)
    end

    def initialize(connection, log)
      @raw = connection.raw_connection
      unless @raw.is_a?(PG::Connection)
        raise "#{log.route}: pg_idempotency needs PostgreSQL and the gem pg, but the adapter is #{connection.adapter_name}. " \
              'Name a class that connects to PostgreSQL in connection_class.'
      end

      @log = log
      @outside = connection.open_transactions # in tests, there is one around the request
      @connection = connection.extend(AdapterExtension)
      connection.pool.extend(PoolExtension)
      @guard = Guard.new(connection, @raw.extend(DriverExtension), log)
      @outer_guard = connection.idempotency # a handler can send a request through the middleware
      connection.idempotency ||= @guard
    end

    def forget_prepared_statements = @connection.clear_cache!

    def begin(statement, values)
      begin_level
      row(statement, values)
    end

    # Runs the handler.
    def lend(&handler)
      begin_level
      group = Thread.current.group
      threads = Threads.new.add(Thread.current)
      threads.log = @log
      @connection.idempotency = @guard
      @guard.watch(&handler)
    ensure
      @connection.idempotency = @outer_guard || @guard
      threads&.log = nil
      group&.add(Thread.current)
    end

    # Undoes the work of the handler, and returns whether it had written anything.
    def undo_writes
      writers = @raw.exec(WRITERS).values
      @connection.rollback_transaction
      (writers - @raw.exec(WRITERS).values).any?
    end

    # Stores the response, and undoes the work of the handler if it is a refusal.
    def end(undo, statement, values)
      undo ? @connection.rollback_transaction : @connection.commit_transaction
      row(statement, values)
    end

    def commit
      hooks = Hooks.new(@connection.current_transaction, @log)
      @connection.commit_transaction
      @hooks = hooks
    end

    def close
      @connection.rollback_transaction while @connection.open_transactions > @outside
      @raw.exec('SELECT pg_advisory_unlock_all()') if @guard.left_locks?
      @connection.throw_away! if @outside.zero? && @raw.transaction_status != PG::PQTRANS_IDLE
    rescue ActiveRecord::ActiveRecordError, PG::Error # the connection is lost
      @connection.throw_away!
    ensure
      @connection.idempotency = @outer_guard
    end

    private

    # From Rails 7.1 on, an inner transaction shares the savepoint of an outer one that seems unused. raw_connection counts as a use.
    def begin_level
      @connection.begin_transaction
      @connection.raw_connection
    end

    def row(statement, values)
      values = values.map { |value| value.is_a?(String) ? value.dup.force_encoding(Encoding::UTF_8).scrub.tr("\0", "\uFFFD") : value }
      @raw.exec_params(statement, values).values.first
    end
  end
end
