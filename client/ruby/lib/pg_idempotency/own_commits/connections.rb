# Finds a connection on which the gem can commit a statement, even if the handler's connection is
# busy or broken.
require 'pg_idempotency/compat/own_commits'
require 'pg_idempotency/driver'
require 'pg_idempotency/failure'

class PgIdempotency
  class OwnCommits
    class Connections
      START = 'BEGIN ISOLATION LEVEL READ COMMITTED'.freeze
      POOL_WAIT_SECONDS = 0.1
      BEYOND_POOL = Mutex.new

      # Runs the statement in a transaction of its own, in one round trip. Returns its row.
      def self.commit(adapter, driver, statement)
        rows = []
        driver.batch(START, statement, 'COMMIT') { |result| rows.concat(result.to_a) }
        rows.first
      ensure
        clean_up(adapter, driver)
      end

      # A timeout must not leave an open transaction in the pool.
      def self.clean_up(adapter, driver)
        return if driver.lost?
        return Compat.discard(adapter) if driver.busy? || driver.pipeline?

        driver.run('ROLLBACK') unless driver.idle?
      end
      private_class_method :clean_up

      def initialize(pool)
        @pool = pool
      end

      def commit(statement) = on_connection_of_thread(statement) || on_another(statement)

      private

      # Returns nil if the thread has no idle connection, or if the statement fails there, because
      # the handler may have broken the connection or changed its role.
      def on_connection_of_thread(statement)
        adapter = Compat.active_connection_of(@pool) or return
        raw = Compat::OwnCommits.peek_at_raw_connection(adapter) or return
        driver = Driver.new(raw)
        Connections.commit(adapter, driver, statement) if driver.idle? && !driver.pipeline?
      rescue PG::InvalidParameterValue
        raise # each connection would refuse these arguments
      rescue PG::Error
        nil
      end

      def on_another(statement)
        adapter = @pool.checkout(POOL_WAIT_SECONDS)
        on_adapter(adapter, statement)
      rescue ActiveRecord::ConnectionTimeoutError
        beyond_pool(statement)
      rescue PG::Error => e
        # Newer versions of Rails do not check a connection that was in use a moment ago, so we
        # discard a lost connection ourselves.
        Compat.discard(adapter) if adapter && Failure.of(e).lost?
        raise
      ensure
        @pool.checkin(adapter) if adapter && @pool.connections.include?(adapter)
      end

      # Opens an extra connection, because all connections of the pool can belong to handlers that
      # wait for their marks. A process has at most one such connection.
      def beyond_pool(statement)
        BEYOND_POOL.synchronize do
          adapter = Compat::OwnCommits.connect_beyond(@pool)
          on_adapter(adapter, statement)
        ensure
          adapter&.disconnect!
        end
      end

      def on_adapter(adapter, statement)
        Connections.commit(adapter, Driver.new(Compat.raw_connection_of(adapter)), statement)
      end
    end
  end
end
