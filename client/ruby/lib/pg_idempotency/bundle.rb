# A query of a handler, with commands of ours before and after it in the same round trip.
require 'pg_idempotency/pipeline'

class PgIdempotency
  # It takes the place of a call of the gem pg, and gives the same result.
  class Bundle
    SIMPLE = %i[exec query async_exec async_query].freeze
    SENDERS = { exec_params: :send_query_params, async_exec_params: :send_query_params,
                exec_prepared: :send_query_prepared, async_exec_prepared: :send_query_prepared }.freeze
    QUERY = /\A\s*(?:SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES)\b/i
    # A pipeline takes one statement at a time, and looks for parameters in it.
    NEEDS_SIMPLE_PROTOCOL = /;|\$\d/

    # name and arguments are those of the call.
    def initialize(raw, name, arguments)
      @raw = raw
      @name = name
      @arguments = arguments
      @pipeline = Pipeline.new(raw)
    end

    # text is the SQL of the call, or nil if that is unknown.
    def possible?(text)
      return false unless Pipeline.possible?(@raw) && text.is_a?(String) && QUERY.match?(text.b)

      same_in_pipeline?(text) && !wrapped?
    end

    # Returns the result of the query, and those of the commands after it. The last of these can be
    # an error. Raises any other error.
    def run(before, after)
      @pipeline.run do
        before.each { |command| @raw.send_query_params(command, []) }
        simple? ? @raw.send_query_params(@arguments.first, []) : @raw.public_send(SENDERS.fetch(@name), *@arguments)
        after.each { |command| @raw.send_query_params(command, []) }
      end
      @pipeline.check if @pipeline.lost? || @pipeline.results.size <= before.size + 1
      result, *later = @pipeline.results.drop(before.size)
      [result, later]
    end

    # Call it if run did not return, before the connection is used again.
    def finish = @pipeline.finish

    # Whether a command with this tag has succeeded.
    def ran?(tag) = @pipeline.results.any? { |result| result.cmd_status == tag }

    private

    def simple? = SIMPLE.include?(@name)

    # The gem pg also takes parameters in exec, and no parameters in exec_params.
    def same_in_pipeline?(text)
      return @arguments.size == 1 && !NEEDS_SIMPLE_PROTOCOL.match?(text.b) if simple?

      SENDERS.key?(@name) && @arguments[1].is_a?(Array)
    end

    # A tracer that wraps the method has to see the call. The method itself is written in C.
    def wrapped?
      method = @raw.method(@name)
      method = method.super_method while method.source_location&.first&.start_with?(__dir__)
      !method.source_location.nil?
    end
  end
end
