# Sends a handler's query in one round trip with the gem's own commands before and after it.
require 'pg_idempotency/store/pipeline'

class PgIdempotency
  # A Bundle replaces one call of the gem pg, and returns the result that the call would return.
  class Bundle
    SIMPLE = %i[exec query async_exec async_query].freeze
    SENDERS = { exec_params: :send_query_params, async_exec_params: :send_query_params,
                exec_prepared: :send_query_prepared,
                async_exec_prepared: :send_query_prepared }.freeze
    QUERY = /\A\s*(?:SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES)\b/i
    # A pipeline takes one statement at a time and reads $1 as a parameter, so such a text stays
    # out.
    NEEDS_SIMPLE_PROTOCOL = /;|\$\d/
    STRINGS = PG::TypeMapAllStrings.new
    TEXT = 0
    SOURCES = File.dirname(__dir__) # the folder with all layers of the gem

    # A command that PostgreSQL has prepared. Any other command is a text.
    Prepared = Struct.new(:name, :parameters)

    # name and arguments are those of the handler's call on raw, a PG::Connection.
    def initialize(raw, name, arguments)
      @raw = raw
      @name = name
      @arguments = arguments
      @pipeline = Pipeline.new(raw)
    end

    # Whether the call can go into a pipeline. text is its SQL, or nil if the SQL is unknown.
    def possible?(text)
      return false unless Pipeline.possible?(@raw) && text.is_a?(String) && QUERY.match?(text.b)

      same_in_pipeline?(text) && !wrapped?
    end

    # Returns the result of the query, and the results of the commands after it. If one of those
    # commands fails, its error is the last result. Raises any other error.
    def run(before, after)
      @pipeline.run do
        before.each { |command| send_command(command) }
        if simple?
          @raw.send_query_params(@arguments.first, [])
        else
          @raw.public_send(SENDERS.fetch(@name), *@arguments)
        end
        after.each { |command| send_command(command) }
      end
      @pipeline.check if @pipeline.lost? || @pipeline.results.size <= before.size + 1
      result, *later = @pipeline.results.drop(before.size)
      [result, later]
    end

    # If run was interrupted, call finish before the connection is used again.
    def finish = @pipeline.finish

    # Whether a command with this tag has succeeded.
    def ran?(tag) = @pipeline.results.any? { |result| result.cmd_status == tag }

    private

    def send_command(command)
      return @raw.send_query_params(command, []) if command.is_a?(String)

      @raw.send_query_prepared(command.name, command.parameters, TEXT, STRINGS)
    end

    def simple? = SIMPLE.include?(@name)

    # Whether the call means the same in a pipeline. The name alone does not tell, because the gem
    # pg also accepts exec with parameters, and exec_params without any.
    def same_in_pipeline?(text)
      return @arguments.size == 1 && !NEEDS_SIMPLE_PROTOCOL.match?(text.b) if simple?

      SENDERS.key?(@name) && @arguments[1].is_a?(Array)
    end

    # Whether another gem, such as a tracer, wraps the method and so has to see the call. The
    # original method is written in C, so it has no source location.
    def wrapped?
      method = @raw.method(@name)
      method = method.super_method while method.source_location&.first&.start_with?(SOURCES)
      !method.source_location.nil?
    end
  end
end
