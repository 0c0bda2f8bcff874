# Gets rid of connections to a server that has become read-only.
require 'pg_idempotency/base/compat'

class PgIdempotency
  # After a switchover, our claim meets the old primary before the application does, so the
  # application's own recovery never sees the error. The new server may be read-only too, so a
  # process discards only a few connections per second.
  module ReadOnly
    DISCARDS_PER_SECOND = 5
    DISCARDED = 'PostgreSQL is read-only on this connection, so the gem discards it.'.freeze

    @mutex = Mutex.new
    @discarded_at = [-Float::INFINITY] * DISCARDS_PER_SECOND # the latest discards, oldest first

    class << self
      # Takes the error of one of our statements, and returns whether the pool will discard the
      # connection. The pool waits until it gets the connection back, because the application may
      # still count on its session.
      def retire(adapter, error, log)
        return false unless error.is_a?(PG::ReadOnlySqlTransaction)
        return true if adapter.is_a?(Compat::Retired)
        return false unless take_discard

        log.error(DISCARDED)
        adapter.extend(Compat::Retired)
        true
      end

      def may_discard? = now - @discarded_at.first >= 1

      private

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

      def take_discard
        @mutex.synchronize { @discarded_at = [*@discarded_at.drop(1), now] if may_discard? }
      end
    end
  end
end
