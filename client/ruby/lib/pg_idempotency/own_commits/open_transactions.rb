# Finds writes of a handler that are not yet committed when it returns.
require 'pg_idempotency/store/driver'
require 'set'

class PgIdempotency
  class OwnCommits
    # A middleware above ours can have a transaction open on another connection than the key's, and
    # commit it after the handler's response. Only the request's own fiber is followed, because the
    # connection of another fiber may be in use at any moment.
    class OpenTransactions
      CURRENT = :pg_idempotency_open_transactions

      # Notes whether the connection is in a transaction. Call see after each call of the gem pg.
      def self.see(raw) = Thread.current[CURRENT]&.see(raw)

      def initialize
        @connections = Set.new.compare_by_identity
      end

      # The block runs the handler.
      def follow
        previous = Thread.current[CURRENT]
        Thread.current[CURRENT] = self
        yield
      ensure
        Thread.current[CURRENT] = previous
      end

      def see(raw)
        open?(raw) ? @connections.add(raw) : @connections.delete(raw)
      end

      # The connections with an open transaction. Ask before the middleware above ours goes on,
      # because that middleware then gives its connection back.
      def drivers(deadline)
        @connections.select { |raw| open?(raw) }.map { |raw| Driver.new(raw, deadline) }
      end

      private

      def open?(raw) = !raw.finished? && raw.transaction_status == PG::PQTRANS_INTRANS
    end
  end
end
