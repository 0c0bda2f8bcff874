# Calls the application for a keyed request. It knows nothing about transactions.
require 'pg_idempotency/context'
require 'pg_idempotency/response'
require 'pg_idempotency/timeouts'

class PgIdempotency
  # It can run more than once. Call prepare before each run.
  class Handler
    attr_reader :env

    def initialize(app, request, options, rules, log)
      @app = app
      @request = request
      @env = request.env
      @options = options
      @rules = rules
      @log = log
      @has_secret = false
    end

    # Restores the request as the client sent it, and gives it a new request.idempotency.
    def prepare(claim:, attempt:, steps:)
      @request.reset
      @has_secret = @rules.one_time_secret
      on_secret = -> { @has_secret = true }
      @env['idempotency'] = Context.new(@options, claim: claim, attempt: attempt, steps: steps, on_secret: on_secret)
    end

    # Returns the whole Response.
    def run
      response = Timeouts.watch(@env, @log) { Response.read(*@app.call(@env), log: @log) }
      response.secret = @has_secret
      response
    end

    # Errors show it, and the environment has secrets.
    def inspect = "#<#{self.class} #{@log.route}>"
  end
end
