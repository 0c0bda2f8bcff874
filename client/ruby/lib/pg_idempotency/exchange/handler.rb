# Calls the application for a request with a key. This file knows nothing about transactions.
require 'pg_idempotency/base/current'
require 'pg_idempotency/base/log'
require 'pg_idempotency/exchange/context'
require 'pg_idempotency/exchange/timeouts'
require 'pg_idempotency/http/cookies'
require 'pg_idempotency/http/response'

class PgIdempotency
  # Call prepare before the handler runs.
  class Handler
    DROPPED_COOKIE = 'set a cookie, and a replay lacks the cookie %s. If a retry needs it and it ' \
                     'is no credential, list it in replay_cookies. A login belongs on a route ' \
                     'with exclude.'.freeze

    attr_reader :env

    def initialize(app, request, options, rules, log)
      @app = app
      @request = request
      @env = request.env
      @options = options
      @rules = rules
      @log = log
      @earlier_cookies = [] # the names of those that earlier code sets for a replay too
      @has_secret = false
      @current = nil
    end

    # Gives the request the request.idempotency of its key.
    def prepare(claim:, steps: nil, own_commits: nil)
      @request.remember
      @earlier_cookies = Cookies.names(@env, @env['action_controller.instance']&.response)
      @has_secret = @rules.one_time_secret
      on_secret = -> { @has_secret = true }
      context = Context.new(@options, claim: claim, steps: steps, own_commits: own_commits,
                                      on_secret: on_secret)
      @env['idempotency'] = context
      @current = Current::Request.new(context, own_commits)
    end

    # Returns the whole Response.
    def run
      response = in_request do
        Timeouts.watch(@env, @log) { Response.read(*@app.call(@env), log: @log) }
      end
      with_rules(response)
    end

    # Returns the Rack status, headers and body, without reading the body.
    def call = in_request { @app.call(@env) }

    # The block runs code of the handler.
    def in_request(&block) = Current.with(@current, &block)

    def response_of(status, headers, bytes)
      with_rules(Response.of_handler(status, headers, bytes))
    end

    # The argument response of idempotency_close for a run that has ended without a response. Rails
    # makes the body later, so the body cannot be stored. A 500 in temporary_statuses stands for all
    # exceptions.
    def facts_of_failure(status)
      is_temporary = temporary?(status) || temporary?(500)
      { status: status, incomplete: true, temporary: (true if is_temporary) }.compact
    end

    # Call stored when the server has stored the response. Warns of a cookie that a retry will not
    # get, unless an empty replay_cookies says that the route needs none.
    def stored(response)
      return if @has_secret || @rules.replay_cookies&.empty?

      name = (cookies_set_by(response) - @earlier_cookies - @rules.replay_cookies.to_a).first
      @log.warn(format(DROPPED_COOKIE, Log.quoted(name)), topic: DROPPED_COOKIE) if name
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class} #{@log.route}>"

    private

    # A session that nobody has loaded is unchanged, and loading it could cost a query.
    def cookies_set_by(response)
      has_new_session = @env['rack.session'].try(:loaded?) && @request.session_changed?
      [*Cookies.names(@env, response), *(Compat.session_cookie_name(@env) if has_new_session)]
    end

    def temporary?(status) = @rules.temporary_statuses&.include?(status)

    def with_rules(response)
      response.secret = @has_secret
      response.temporary = true if temporary?(response.status)
      if @rules.replay_cookies.present?
        response.cookies = Cookies.named(@rules.replay_cookies, @env, response)
      end
      response
    end
  end
end
