# The callbacks after_commit of a request. It uses internals of the transactions of Active Record.
require 'delegate'

class PgIdempotency
  # Active Record runs the callbacks inside of its commit. There an error looks like a failed
  # COMMIT, and ends the callbacks of all other records. So they are held back, and run later.
  class Hooks
    # A record, or from Rails 7.2 on a block, whose errors go to the log.
    class Logged < SimpleDelegator
      def initialize(hook, log)
        super(hook)
        @log = log
      end

      def class = __getobj__.class
      def committed!(**options) = logged { __getobj__.committed!(**options) }
      def after_commit = logged { __getobj__.after_commit }

      private

      def logged
        yield
      rescue StandardError, ScriptError => e
        @log.error("after_commit failed, but the request is committed. #{e.class}: #{e.message} " \
                   "(#{e.backtrace&.first})")
      end
    end

    # Holds back the callbacks of a transaction of Active Record that is about to commit.
    def initialize(transaction, log)
      @transaction = transaction
      @log = log
      @commit_records = transaction.method(:commit_records)
      transaction.define_singleton_method(:commit_records) { nil }
    end

    # A connection that a callback takes from the pool goes back afterwards.
    def run(pool)
      had_connection = pool.active_connection?
      log_errors_of(@transaction.records)
      log_errors_of(@transaction.instance_variable_get(:@callbacks))
      @commit_records.call
    ensure
      pool.release_connection unless had_connection
    end

    private

    # A record is in the list once for each save. Active Record finds these by their identity.
    def log_errors_of(hooks)
      wrappers = {}.compare_by_identity
      hooks&.map! { |hook| wrappers[hook] ||= Logged.new(hook, @log) }
    end
  end
end
