# A key that is claimed inside of the application's transaction, as in a transactional test.
require 'pg_idempotency/own_commits/watcher'
require 'pg_idempotency/store/store'

class PgIdempotency
  class OwnCommits
    # The key commits with the application's transaction, and no other connection can see it before
    # then. So the mark is written only at the close.
    class EnclosedKey
      # Returns the row of the statement. The savepoint keeps an error from ending the outer
      # transaction.
      def self.in_savepoint(driver, statement, key_wait: 0)
        rows = []
        driver.batch('SAVEPOINT idempotency_call', statement, 'RELEASE idempotency_call',
                     key_wait: key_wait) do |result|
          rows.concat(result.to_a)
        end
        rows.first
      rescue PG::Error => e
        is_ours = driver.failed? && !e.is_a?(PG::InFailedSqlTransaction)
        driver.run('ROLLBACK TO idempotency_call', 'RELEASE idempotency_call') if is_ours
        raise
      end

      attr_reader :claim

      # Opens a savepoint, which gets an id as soon as the handler writes. close looks for that id.
      def initialize(claim, store, driver)
        @claim = claim
        @store = store
        @driver = driver
        @is_marked = false
        @writers = driver.writers
        driver.run('SAVEPOINT idempotency_handler')
      end

      def committed? = false
      def marked_at_close? = @is_marked
      def commits_with?(driver) = @driver.same_connection?(driver)
      def markable_on?(_driver) = false

      def mark(_lock_timeout)
        @is_marked = true
      end

      def close(facts, body)
        Watcher.unwatched do
          @is_marked ||= handler_wrote?
          call(@store.mark_text(claim, always: true)) if @is_marked
          Store::Reply.of(call(@store.close(claim, facts, body)))
        end
      end

      private

      def handler_wrote? = (@driver.writers - @writers).any?
      def call(statement) = EnclosedKey.in_savepoint(@driver, statement)
    end
  end
end
