# Tells the attempt when its handler fails to get a connection, from a pool or from PostgreSQL.
require 'pg_idempotency/own_commits/attempt'
require 'pg_idempotency/own_commits/watcher'

class PgIdempotency
  class OwnCommits
    # A handler can rescue the failure to connect and respond with a 400, which must not be stored
    # as its final answer.
    module MissingConnections
      def self.install
        ActiveRecord::ConnectionAdapters::ConnectionPool.prepend(Pool)
        PG::Connection.singleton_class.prepend(Connect)
      end

      def self.note
        Attempt.watching&.note_missing_connection unless Watcher.unwatched?
      end

      module Pool
        def checkout(...)
          super
        rescue ActiveRecord::ConnectionTimeoutError
          MissingConnections.note
          raise
        end
      end

      module Connect
        def new(...)
          super
        rescue PG::ConnectionBad
          MissingConnections.note
          raise
        end
      end
    end
  end
end
