# Finds a connection on which the gem can commit a statement, even if the handler's connection is
# busy or broken.
require 'pg_idempotency/base/compat/own_commits'
require 'pg_idempotency/base/failure'
require 'pg_idempotency/store/driver'
require 'pg_idempotency/store/read_only'
require 'pg_idempotency/store/retry'

class PgIdempotency
  class OwnCommits
    class Connections
      START = 'BEGIN ISOLATION LEVEL READ COMMITTED'.freeze
      POOL_WAIT_SECONDS = 0.1
      BEYOND_POOL = Mutex.new

      def initialize(lease, store, log)
        @lease = lease
        @store = store
        @key_wait = store.key_wait
        @log = log
      end

      # Runs the statements in a transaction of their own, in one round trip. Returns the first row.
      def commit(*statements) = on_connection_of_thread(statements) || on_writable(statements)

      # Like commit, but PostgreSQL gives up a lock before the deadline, so no backend stays behind.
      def commit_close(statement)
        return commit(statement) unless @lease.deadline.limits_commits?

        milliseconds = ([@lease.deadline.seconds / 2, @key_wait].min * 1000).ceil
        commit("SET LOCAL lock_timeout = #{milliseconds}", statement)
      end

      # Like commit, on the given connection.
      def commit_on(adapter, driver, *statements)
        driver.prepared.note_use(driver, @store.frequent_texts)
        first_row_of(driver, [START, *statements, 'COMMIT'])
      ensure
        clean_up(adapter, driver)
      end

      private

      def first_row_of(driver, transaction)
        row = nil
        driver.batch(*transaction, key_wait: @key_wait, prepared: driver.prepared) do |result|
          row ||= result[0] if result.ntuples.positive?
        end
        row
      rescue PG::InvalidSqlStatementName
        raise unless driver.prepared.any?

        driver.prepared.forget
        driver.run('ROLLBACK')
        retry
      end

      # A timeout must not leave an open transaction in the pool.
      def clean_up(adapter, driver)
        return if driver.lost?
        return Compat.discard(adapter) if driver.busy? || driver.pipeline?

        driver.run('ROLLBACK') unless driver.idle?
      end

      # Returns nil if the thread has no idle connection, or if the statement fails there, because
      # the handler may have broken the connection or changed its role.
      def on_connection_of_thread(statements)
        adapter = Compat.active_connection_of(@lease.pool) or return
        raw = Compat::OwnCommits.peek_at_raw_connection(adapter) or return
        driver = Driver.new(raw, @lease.deadline)
        commit_on(adapter, driver, *statements) if driver.idle? && !driver.pipeline?
      rescue PG::InvalidParameterValue
        raise # each connection would refuse these arguments
      rescue PG::Error => e
        ReadOnly.retire(adapter, e, @log)
        nil
      end

      def on_writable(statements)
        attempts ||= 1
        on_another(@lease.latest_pool, statements)
      rescue PG::ReadOnlySqlTransaction
        retry if (attempts += 1) <= Retry::ATTEMPTS && ReadOnly.may_discard?
        raise
      end

      def on_another(pool, statements)
        return beyond_pool(pool, statements) unless pool.automatic_reconnect # a removed pool

        adapter = pool.checkout(POOL_WAIT_SECONDS)
        on_adapter(adapter, statements)
      rescue ActiveRecord::ConnectionTimeoutError
        beyond_pool(pool, statements)
      rescue PG::Error => e
        # Newer versions of Rails do not check a connection that was in use a moment ago, so we
        # discard a lost connection ourselves.
        Compat.discard(adapter) if adapter && Failure.of(e).lost?
        raise
      ensure
        pool.checkin(adapter) if adapter && pool.connections.include?(adapter)
      end

      # Opens an extra connection, because all connections of the pool can belong to handlers that
      # wait for their marks. A process has at most one such connection.
      def beyond_pool(pool, statements)
        BEYOND_POOL.synchronize do
          adapter = Compat::OwnCommits.connect_beyond(pool)
          on_adapter(adapter, statements)
        ensure
          adapter&.disconnect!
        end
      end

      def on_adapter(adapter, statements)
        driver = Driver.new(Compat.raw_connection_of(adapter), @lease.deadline)
        commit_on(adapter, driver, *statements)
      rescue PG::Error => e
        ReadOnly.retire(adapter, e, @log)
        raise
      end
    end
  end
end
