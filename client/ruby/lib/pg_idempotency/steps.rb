# Handlers in steps. Each step is a keyed transaction whose result is stored.
require 'active_support/json'
require 'pg_idempotency/earlier_records'
require 'pg_idempotency/limits'
require 'pg_idempotency/request'
require 'pg_idempotency/retry'

class PgIdempotency
  # The steps of one run of a handler.
  class Steps
    # Raised when the server answers a step with a response for the whole request.
    class Refusal < StandardError
      attr_reader :reply

      def initialize(reply)
        super("a step was refused with the status #{reply.status}")
        @reply = reply
      end
    end

    # The value of a step. It has the methods of Response that KeyedTransaction needs.
    class Result
      attr_reader :content, :value

      def initialize(value)
        @content = JSON.generate(value.as_json)
        @value = JSON.parse(@content)
      end

      def status = 200
      def facts = {}
      def error? = false
      def unrouted? = false
    end

    # The steps on an excluded route. Each has its own transaction, and nothing is stored.
    class Unkeyed
      def initialize(options)
        @options = options
      end

      def run(_name, &block)
        @options.pool.with_connection do |adapter|
          adapter.transaction(requires_new: true) { Result.new(block.call).value }
        end
      end
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class}>"

    # The exception that ends the request, even if the handler rescues it.
    attr_reader :ending

    # transaction is the Transaction of the request, which the first step ends.
    def initialize(keyed, transaction, lease, log, env)
      @keyed = keyed
      @transaction = transaction
      @lease = lease
      @log = log
      @env = env
      @thread = Thread.current
      @names = []
      @ending = nil
    end

    def run(name, &block)
      admit(name)
      outcome = @keyed.for_step(Request.text(name)).run(EarlierRecords.of_step(@env)) do |attempt|
        attempt.transaction.lend { Result.new(block.call) }
      end
      @lease.check_session # the step may have committed although its connection was lost
      value_of(outcome)
    rescue StandardError => e
      # These errors end the request even if the handler rescues them, because a response that
      # follows from them must not be stored.
      stop(e) if e.is_a?(Refused) || Retry.unavailable?(e)
      raise
    end

    private

    def admit(name)
      stop(@ending) if @ending
      stop(Limits.error(:step_in_thread, @log)) unless Thread.current == @thread
      @transaction.leave if @transaction.state == :lent
      stop(Limits.error(:step_in_transaction, @log)) if in_transaction?
      stop(Limits.error(:step_twice, @log)) if @names.include?(name)
      @names << name
    end

    def in_transaction? = @lease.open_transactions > @transaction.depth

    def value_of(outcome)
      reply = outcome.reply
      stop(Refusal.new(reply)) if %i[replaced not_stored].include?(outcome.kind)
      return outcome.result.value if reply.body.nil? && outcome.kind != :skipped

      JSON.parse(Driver.text(reply.body) || 'null')
    end

    def stop(error)
      @ending ||= error
      raise Halt, @ending.message, cause: nil
    end
  end
end
