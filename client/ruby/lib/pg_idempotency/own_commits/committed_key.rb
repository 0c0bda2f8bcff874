# A key whose claim has committed, so that every connection to its database can mark it.
require 'pg_idempotency/own_commits/watcher'
require 'pg_idempotency/store/store'

class PgIdempotency
  class OwnCommits
    class CommittedKey
      attr_reader :claim

      def initialize(claim, store, connections, database)
        @claim = claim
        @store = store
        @connections = connections
        @database = database
      end

      def committed? = true
      def marked_at_close? = false
      def commits_with?(_driver) = false

      # Whether a transaction on the driver's connection can carry the mark.
      def markable_on?(driver) = driver.database == @database

      # The SQL that marks the key if its transaction has written.
      def mark_text = @mark_text ||= @store.mark_text(claim)

      # The same as a command for a Bundle on the driver's connection.
      def mark_command(driver) = @store.prepared_mark(claim, driver.prepared) || mark_text

      def mark(lock_timeout)
        statement = @store.mark_text(claim, always: true, lock_timeout: lock_timeout)
        Watcher.unwatched { @connections.commit(statement) }
      end

      def close(facts, body)
        statement = @store.close(claim, facts, body)
        Store::Reply.of(Watcher.unwatched { @connections.commit_close(statement) })
      end
    end
  end
end
