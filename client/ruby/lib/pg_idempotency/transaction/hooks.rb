# Runs the hooks of a request: after_commit, after_rollback, and the blocks given to on_commit.
require 'pg_idempotency/base/compat'

class PgIdempotency
  # The hooks of one attempt. They run when its outcome is known and its connection is back in the
  # pool.
  class Hooks
    # Calls the block after the commit, or at once if no transaction is open.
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

    # Call drop when the handler's work is rolled back. The hooks then get a rollback, even if the
    # transaction commits an error response.
    def drop
      @dropped = true
    end

    # Takes our transaction off the stack of Active Record.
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

    # Runs after_rollback when the next attempt has found that the COMMIT failed. That attempt needs
    # its connection, so the lease is not released.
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
