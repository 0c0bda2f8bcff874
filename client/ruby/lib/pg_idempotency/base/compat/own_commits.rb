# The private names of Active Record and Action Dispatch that the gem uses with atomic: false.
require 'pg_idempotency/base/compat'

class PgIdempotency
  module Compat
    module OwnCommits
      PREPARED_NAME = /\Aa\d+\z/

      module_function

      # Returns the PG::Connection or nil. Unlike raw_connection, this method neither connects nor
      # begins a lazy transaction.
      def peek_at_raw_connection(adapter)
        adapter.instance_variable_get(:@raw_connection) ||
          adapter.instance_variable_get(:@connection)
      end

      # Returns a connection that the pool does not count. The caller disconnects it.
      def connect_beyond(pool) = pool.send(:new_connection).tap { |adapter| adapter.pool = pool }

      # Active Record prepares only queries, so SELECT can stand for the text of a statement that it
      # has named. Returns nil for any other name.
      def stand_in_for_prepared(name) = ('SELECT' if PREPARED_NAME.match?(name))

      # Whether the body of a response is complete, and not a stream or a file.
      def in_memory?(body, env)
        return true if body.is_a?(Array)

        stream = env['action_controller.instance']&.response&.stream
        stream ? stream.instance_variable_get(:@buf).is_a?(Array) : body.respond_to?(:to_ary)
      end

      # Calls the block before each after_commit callback, because a callback can have an effect
      # even if its transaction has written nothing.
      def before_commit_callbacks(&announce)
        ActiveRecord::Base.prepend(record_that_calls(announce))
        return unless ActiveRecord.respond_to?(:after_all_transactions_commit) # Rails 7.2

        ActiveRecord.singleton_class.prepend(
          block_that_calls(announce, :after_all_transactions_commit)
        )
        ActiveRecord::Transaction.prepend(block_that_calls(announce, :after_commit))
      end

      def record_that_calls(announce)
        Module.new do
          define_method(:committed!) do |should_run_callbacks: true|
            begin
              announce.call if should_run_callbacks && !_commit_callbacks.empty?
            rescue StandardError
              super(should_run_callbacks: false) # the record still has to leave its transaction
              raise
            end
            super(should_run_callbacks: should_run_callbacks)
          end
        end
      end

      def block_that_calls(announce, name)
        Module.new do
          define_method(name) do |&callback|
            super() do
              announce.call
              callback.call
            end
          end
        end
      end
    end
  end
end
