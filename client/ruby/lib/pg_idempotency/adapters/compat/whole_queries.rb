# Makes Active Record run each statement in one call of the gem pg. From Rails 8.2 on, it would send
# the statement in one call and read the result in another. This file overrides a private method, so
# check it for each new version of Rails.
require 'delegate'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/current'

class PgIdempotency
  module Compat
    # Wraps a connection, so that each statement runs in one call and get_result returns the kept
    # result.
    #
    # We need one call to see the error of a statement, and to add a mark or a deferred check behind
    # it. The application's own send_query cannot be treated like this, because it must not wait.
    class WholeQueries < SimpleDelegator
      def send_query(...) = keep(__getobj__.async_exec(...))
      def send_query_params(...) = keep(__getobj__.exec_params(...))
      def send_query_prepared(...) = keep(__getobj__.exec_prepared(...))
      def send_prepare(...) = keep(__getobj__.prepare(...))
      def get_result = @result.tap { @result = nil } # rubocop:disable Naming/AccessorMethodName

      # Each call above discards pending results itself, after the Guard has read those that it
      # needs.
      def discard_results = nil

      private

      def keep(result)
        @result = result
        nil
      end

      # Prepended to the PostgreSQL adapter. A request without a key keeps the real connection.
      module Adapter
        private

        def perform_query(raw, ...)
          has_key = Compat.guard_of(self) || Current.request&.attempt
          super(has_key ? WholeQueries.new(raw) : raw, ...)
        end
      end
    end
  end

  if ActiveRecord.version >= Gem::Version.new('8.2.0.alpha')
    ActiveSupport.on_load(:active_record_postgresqladapter) do
      prepend Compat::WholeQueries::Adapter
    end
  end
end
