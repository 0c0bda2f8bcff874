# Tells the operator about an unknown outcome or a lost key at once, even if no client retries.
require 'pg_idempotency/base/log'

class PgIdempotency
  class OwnCommits
    # The event and the line in the log for one claim.
    class UnknownOutcome
      CODE = 'outcome_unknown'.freeze
      LOST_KEY = 'lost_key'.freeze
      TEXTS = {
        CODE => 'the request failed after it may have written, so it has an unknown outcome. ' \
                'Retries are refused until you release or resolve it:',
        LOST_KEY => 'the request may have written, but has lost its key to an early release or ' \
                    'resolve, or in a failover. Check its rows:'
      }.freeze

      # request has the members for idempotency_open.
      def initialize(request, claim, events, log)
        @request = request
        @claim = claim
        @events = events
        @log = log
        @is_reported = false
      end

      def reported? = @is_reported

      def report(status, error, detail = CODE)
        return if @is_reported

        @is_reported = true
        correlation_id = @request[:correlation_id][0, Log::VALUE_LENGTH_MAX]
        @log.error("#{TEXTS[detail]} principal_id #{@claim.principal_id}, key #{@claim.key}, " \
                   "#{sender} (Correlation-Id #{correlation_id})")
        @events.report(:failed, status: status, error: error, detail: detail)
      end

      private

      # The id of a guest is a credential, so even its hash stays out of the log.
      def sender
        user = @request[:guest] ? 'a guest' : "user #{Log.quoted(@request[:user])}"
        @request[:tenant] ? "#{user}, tenant #{Log.quoted(@request[:tenant])}" : user
      end
    end
  end
end
