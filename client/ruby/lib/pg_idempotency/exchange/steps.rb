# Runs a handler in steps. Each step is a transaction that stores its result for retries.
require 'active_support/json'
require 'pg_idempotency/base/limits'
require 'pg_idempotency/http/request'
require 'pg_idempotency/store/retry'

class PgIdempotency
  # The steps of one request.
  class Steps
    # Ends the request when the SQL functions answer a step with a response for the client.
    class Refusal < StandardError
      attr_reader :reply

      def initialize(reply)
        super("a step was refused with the status #{reply.status}")
        @reply = reply
      end
    end

    # The value that a step returns. Result has the methods of Response that KeyedTransaction calls,
    # so that a step is stored in the same way as a response.
    class Result
      attr_reader :content, :value

      def initialize(value)
        @content = JSON.generate(value.as_json)
        @value = JSON.parse(@content)
      end

      def status = 200
      def error? = false
      def unrouted? = false
    end

    # Runs the steps on an excluded route. Each step has its own transaction, and is not stored.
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

    # The steps that the handler has reached.
    attr_reader :names

    # Create the object before the request's own transaction begins.
    def initialize(keyed, lease, log)
      @keyed = keyed
      @lease = lease
      @log = log
      @depth = lease.open_transactions
      @thread = Thread.current
      @before_first = nil
      @names = []
      @ending = nil
    end

    # The block runs when the first step begins, and gives up the key of the request.
    def before_first(&block)
      @before_first = block
    end

    # The block runs the handler. If a step has ended the request, its exception overrides whatever
    # the handler does afterwards.
    def unless_ended
      begin
        result = yield
      rescue Halt, StandardError
        raise unless @ending
      end
      raise @ending if @ending

      result
    end

    def run(name, &block)
      admit(name)
      outcome = @keyed.for_step(Request.text(name)).run do |transaction, _claim|
        transaction.lend { Result.new(block.call) }
      end
      # A step can succeed although its connection was lost during the COMMIT. A new connection
      # lacks what the application had set on the old one, such as a tenant's search_path, so
      # check_session then stops the handler.
      @lease.check_session
      value_of(outcome)
    rescue StandardError => e
      # Two kinds of error end the request even if the handler rescues them: Refused, and any error
      # that leads to a 503. The handler's response to them must not be stored.
      stop(e) if e.is_a?(Refused) || Retry.unavailable?(e)
      raise
    end

    private

    def admit(name)
      stop(@ending) if @ending
      stop(Limits.error(:step_in_thread, @log)) unless Thread.current == @thread
      @before_first.call if @names.empty?
      stop(Limits.error(:step_in_transaction, @log)) if in_transaction?
      stop(Limits.error(:step_twice, @log)) if @names.include?(name)
      @names << name
    end

    def in_transaction? = @lease.open_transactions > @depth

    def value_of(outcome)
      reply = outcome.reply
      stop(Refusal.new(reply)) if %i[replaced not_stored].include?(outcome.kind)
      return outcome.result.value unless outcome.kind == :skipped

      JSON.parse(Driver.text(reply.body) || 'null')
    end

    def stop(error)
      @ending ||= error
      raise Halt, @ending.message, cause: nil
    end
  end
end
