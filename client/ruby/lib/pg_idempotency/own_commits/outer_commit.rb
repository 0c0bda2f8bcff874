# Follows the transactions in which a handler has left writes, until earlier middleware ends them.
require 'pg_idempotency/own_commits/attempt'
require 'pg_idempotency/store/driver'

class PgIdempotency
  class OwnCommits
    # A success may be stored only when its writes have committed. Until then their connections
    # still belong to the attempt, so the COMMIT marks the key as one of the handler would. Only the
    # connections refer to an OuterCommit, so nothing stays behind if nobody ends the transaction.
    class OuterCommit
      # Extends a PG::Connection.
      module Awaited
        # The OuterCommit of each request that waits for the open transaction.
        def idempotency_outer_commits = @idempotency_outer_commits ||= []
      end

      def self.of(raw) = raw.is_a?(Awaited) ? raw.idempotency_outer_commits : []

      # Returns the attempt whose key the next commit of this connection has to mark, or nil. A
      # commit marks only one key, so another request that uses the connection marks its own first.
      def self.attempt_of(raw)
        attempt = of(raw).first&.attempt or return
        Attempt.current&.mark unless attempt.equal?(Attempt.current)
        attempt
      end

      # The block makes a call of the gem pg, and returns its result.
      def self.follow(raw)
        result = yield
      ensure
        of(raw).dup.each { |outer_commit| outer_commit.see(raw, result) }
      end

      attr_reader :attempt

      # drivers are the connections whose open transactions have written.
      def initialize(attempt, drivers)
        @attempt = attempt
        @writers = {}.compare_by_identity # of each connection whose transaction is still open
        @is_undone = false
        @on_end = nil
        drivers.each do |driver|
          @writers[driver.raw] = writers_of(driver)
          driver.raw.extend(Awaited).idempotency_outer_commits << self
        end
      end

      # Calls the block when all transactions have ended, which can be at once. The block learns
      # whether they have committed all writes.
      def on_end(&block)
        @on_end = block
        announce_end
      end

      # Takes the result of a call on one of the connections, or nil if the call has failed.
      def see(raw, result)
        driver = Driver.new(raw, @attempt.deadline)
        command = result.cmd_status if result.is_a?(PG::Result)
        if command == 'COMMIT' || driver.lost? || driver.idle?
          end_transaction(raw, has_committed: command == 'COMMIT')
        elsif %w[RELEASE ROLLBACK].include?(command)
          follow_savepoint(driver, is_rollback: command == 'ROLLBACK')
        end
      end

      private

      def end_transaction(raw, has_committed:)
        @is_undone = true unless has_committed
        @writers.delete(raw)
        raw.idempotency_outer_commits.delete(self)
        announce_end
      end

      # A rollback to a savepoint undoes the handler's writes only if the savepoint is older.
      def follow_savepoint(driver, is_rollback:)
        remaining = @writers[driver.raw] & writers_of(driver)
        @is_undone = true if is_rollback && remaining != @writers[driver.raw]
        @writers[driver.raw] = remaining
      end

      def writers_of(driver)
        driver.pipeline? ? [] : Watcher.unwatched { driver.writers }
      rescue PG::Error
        [] # the transaction has failed, so it cannot commit
      end

      def announce_end
        @on_end&.call(!@is_undone) if @writers.empty?
      end
    end
  end
end
