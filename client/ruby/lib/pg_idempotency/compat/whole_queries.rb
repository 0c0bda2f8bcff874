# From Rails 8.2 on, Active Record sends a statement in one call of the gem pg, and reads its result
# in another. This file overrides a private method, so check it for each new version of Rails.
require 'delegate'
require 'pg_idempotency/compat'
require 'pg_idempotency/current'

class PgIdempotency
  module Compat
    # A connection that runs each statement in one call, and keeps the result for get_result.
    #
    # Only then can we see the error of a statement, and add a mark or a deferred check behind it.
    # The application's own send_query cannot be treated like this, because it must not wait.
    class WholeQueries < SimpleDelegator
      def send_query(...) = keep(__getobj__.async_exec(...))
      def send_query_params(...) = keep(__getobj__.exec_params(...))
      def send_query_prepared(...) = keep(__getobj__.exec_prepared(...))
      def send_prepare(...) = keep(__getobj__.prepare(...))
      def get_result = @result.tap { @result = nil } # rubocop:disable Naming/AccessorMethodName

      # Each of the calls above does that, after the Guard has read the results that it waits for.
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
end

if ActiveRecord.version >= Gem::Version.new('8.2.0.alpha')
  ActiveSupport.on_load(:active_record_postgresqladapter) do
    prepend PgIdempotency::Compat::WholeQueries::Adapter
  end
end
