# The callbacks after_commit and after_rollback, and the blocks of on_commit.
require 'pg_idempotency/compat'

class PgIdempotency
  # The hooks of one attempt. They run when its outcome is known and its connection is back in the pool.
  class Hooks
    # Without a transaction there is nothing to wait for.
    def self.add(pool, block)
      adapter = Compat.active_connection_of(pool)
      return block.call unless adapter&.current_transaction&.joinable?

      Compat::Block.add(adapter, block)
    end

    def initialize(placeholder, lease, log)
      @placeholder = placeholder
      @lease = lease
      @log = log
      @dropped = false
    end

    def any? = !@dropped && @placeholder.hooks?

    # The work of the handler is rolled back, whatever becomes of the transaction.
    def drop
      @dropped = true
    end

    # Active Record no longer sees our transaction.
    def detach = @placeholder.pop

    def after_commit(events)
      return after_rollback(events) if @dropped

      @placeholder.announce_commit do |error|
        report(events, error, 'after_commit failed, but the request is committed.')
      end
    ensure
      @lease.release # a hook can take a connection
    end

    def after_rollback(events)
      after_lost_commit(events)
    ensure
      @lease.release
    end

    # The next attempt has found that the COMMIT has failed. It needs its connection.
    def after_lost_commit(events)
      @placeholder.announce_rollback { |error| report(events, error, 'after_rollback failed.') }
    end

    private

    def report(events, error, text)
      @log.error("#{text} #{error.class}: #{error.message} (#{error.backtrace&.first})")
      events.report(:failed, error: error)
    end
  end
end
