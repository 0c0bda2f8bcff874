# Handles one request: finds its key and user, runs the handler in the route's mode, and responds.
require 'pg_idempotency/base/cache_stores'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/current'
require 'pg_idempotency/base/events'
require 'pg_idempotency/base/log'
require 'pg_idempotency/base/pass_counter'
require 'pg_idempotency/exchange/context'
require 'pg_idempotency/exchange/handler'
require 'pg_idempotency/exchange/keyed_transaction'
require 'pg_idempotency/exchange/missing_user'
require 'pg_idempotency/exchange/steps'
require 'pg_idempotency/http/request'
require 'pg_idempotency/http/response'
require 'pg_idempotency/own_commits/own_commits'
require 'pg_idempotency/store/lease'
require 'pg_idempotency/store/sealed_request'

class PgIdempotency
  class Exchange
    WRONG_FORMAT = 'refused a key because of its format. To accept any key, pass the option ' \
                   'key_format: :text.'.freeze
    UNKNOWN_OUTCOME = 'failed after a write, so its retries get a 409 outcome_unknown. If that ' \
                      'write was only bookkeeping, put the gem behind your rate limiter, which ' \
                      'then counts replays too. Or list the table in the setting ' \
                      'bookkeeping_tables, so that a retry may write it again, but never one ' \
                      'that records jobs, payments or messages. If the route can safely run ' \
                      'again, give it the rule temporary_statuses: [500], which repeats its ' \
                      'writes and does not help after a crash. Or give it the rule atomic: true, ' \
                      'which undoes the writes of a failure, but also its counts of a rate ' \
                      'limit, holds locks longer, and needs jobs and emails to wait for ' \
                      'after_commit.'.freeze
    NO_USER = 'requires a key, and refused one with a 401, because principal returned nil. ' \
              'Authenticate before the gem runs, or return the id of a visitor from the option ' \
              'guest. If the route needs no protection, give it the rule exclude: true.'.freeze
    PARTIAL_BODY = 'got less of its body than the client had announced, so the same key with ' \
                   'another file or field can get a replay. Earlier middleware has to leave the ' \
                   'whole body in rack.input: put Rack::RewindableInput::Middleware before one ' \
                   'that reads it, and let one that rewrites it set CONTENT_LENGTH.'.freeze

    # late_user_remedy is for the log, in case the application authenticates after this exchange.
    def initialize(app, env, options, late_user_remedy: MissingUser::MOVE_MIDDLEWARE)
      @app = app
      @env = env
      @options = options
      @late_user_remedy = late_user_remedy
      @pass_number = PassCounter.of(env).add
      @log = Log.new(env)
      @request = Request.new(env, options.header, options.max_body_values)
      @rules = find_rules
      @lease = nil
      @events = nil
      @context_without_key = env['idempotency'] = Context.new(options)
    end

    # Returns a Response, or the application's Rack response unchanged.
    def respond
      return excluded if @rules.exclude

      user = identify if @rules.key_required || @request.key?
      return with_key(user) if user
      return refuse_without_user if @rules.key_required && @request.header_key

      catch(Context::NEEDS_KEY) { return without_key }
      user = identify
      user ? with_key(user) : refuse_steps_without_user
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class} #{route}>"

    private

    def route = @log.route

    def find_rules
      routes = @options.routes
      if routes.is_a?(Routes)
        return routes.rules_for(@env['REQUEST_METHOD'], @request.path, Compat.prefixes(@env))
      end

      Routes.rules_of(@request.lend_input { routes.call(@env) })
    end

    # Keeps the current attempt, because a handler with own commits can send this request itself,
    # and the writes of this request then have to mark that handler's key.
    def call_without_key
      Current.with(Current::Request.new(@context_without_key, Current.request&.attempt)) do
        @app.call(@env)
      end
    end

    def atomic? = @rules.atomic.nil? ? @options.atomic : @rules.atomic

    def excluded
      steps = Steps::Unkeyed.new(@options)
      @context_without_key = @env['idempotency'] = Context.new(@options, steps: steps)
      call_without_key
    end

    def refuse_without_user
      @log.warn(NO_USER)
      or_problem { |store| refusal(:unknown_principal, store) }
    end

    def refuse_steps_without_user
      return refuse_without_user if @request.header_key

      error = Refused.new("#{route} runs in steps, but principal returned nil.")
      report_failure(500, error)
      raise error
    end

    def new_events(action = @options.action&.call(@env))
      Events.new((action || @request.default_action).to_s, @options.on_event, @log)
    end

    # The option action can be what has failed, and its error must not hide the first one.
    def report_failure(status, error)
      (@events || new_events).report(:failed, status: status, error: error)
    rescue StandardError
      new_events(nil).report(:failed, status: status, error: error)
    end

    # Returns the members for idempotency_open that say who sends the request, or nil.
    def identify
      @lease ||= Lease.new(@options, @log) # before principal can take a connection
      user = id_from(:principal, 'user')
      return { user: Keys.user(user) } unless user.to_s.empty?

      guest = id_from(:guest, 'visitor').to_s
      { user: Keys.guest(guest), guest: true } unless guest.empty?
    rescue StandardError => e
      status = Compat.status_of(e)
      report_failure(status, e) if status >= 500
      raise
    end

    def id_from(option, owner)
      id = @options[option]&.call(@env) or return
      remedy = "Return the id of the #{owner}. If there are several models, give each a prefix, " \
               'as in "admin:7".'
      unless Keys.identifies?(id)
        raise TypeError,
              "#{route}: #{option} returned a #{id.class}, whose text does not identify a " \
              "#{owner}. #{remedy}"
      end

      warn_of_unsafe_text(id, option, remedy)
      id
    end

    # These are no errors, because such a text can be stable and unique, and its keys then work.
    def warn_of_unsafe_text(id, option, remedy)
      if id.is_a?(ActiveRecord::Base)
        @log.warn(
          "got a record from #{option}, so all records with the same to_s share their keys. " \
          "#{remedy}"
        )
      elsif Keys.lists_fields?(id)
        @log.warn("got an object from #{option} whose text lists its fields. If a field changes, " \
                  "a retry runs again. #{remedy}")
      end
    end

    def without_key
      response = call_without_key
      if unprotected_success?(response)
        MissingUser.new(@env, @options, @log, @late_user_remedy).explain
      end
      response
    end

    # If the request has also passed through a later Exchange, such as that of a controller behind
    # the middleware, we leave the warning to the later Exchange.
    def unprotected_success?(response)
      return false unless @request.key? && PassCounter.of(@env).count == @pass_number

      Response.success?(response.to_a.first.to_i)
    end

    def with_key(user)
      CacheStores.install
      atomic? ? in_one_transaction(user) : with_own_commits(user)
    end

    def in_one_transaction(user)
      or_problem do |store|
        request = sealed_request(user, store)
        keyed = KeyedTransaction.new(store, @lease, request, @events, @log)
        turn = request.members.values_at(:tenant, :guest, :user, :key, :form_keys)
        store.turns.take(turn) { response_to(keyed.run_handler(handler)) }
      end
    end

    # Only errors of the claim are rescued, so that an exception of the handler propagates as it
    # would without a key.
    def with_own_commits(user)
      own_commits = nil
      problem = or_problem do |store|
        own_commits = OwnCommits.new(store, @lease, handler, @events, @log)
        own_commits.claim(sealed_request(user, store))
        nil
      end
      return problem if problem

      outcome = own_commits.respond
      outcome.kind == :replaced ? in_place_of_handler(outcome.response) : outcome.response
    end

    # Yields the Store. Returns a problem response if the wait for the key times out, the body is
    # too large, or the database is unavailable.
    def or_problem
      @events = new_events
      store = Retry.new.run { Store.of(@lease, @log) }
      yield store
    rescue Turns::TimedOut
      refusal(:request_in_progress, store)
    rescue BodyLimits::Exceeded => e
      refuse_body(e.message, store)
    rescue TooLarge
      refusal(:content_too_large, store)
    rescue StandardError => e
      after_error(e)
    end

    def handler = @handler ||= Handler.new(@app, @request, @options, @rules, @log)

    # Takes the Outcome of a KeyedTransaction.
    def response_to(outcome)
      case outcome.kind
      when :committed, :found_committed
        handler.stored(outcome.result)
        outcome.result.as_stored(outcome.reply)
      when :not_stored then outcome.result.tap { |response| response.not_stored = true }
      when :replaced then in_place_of_handler(Response.of(outcome.reply))
      end
    end

    def refuse_body(limit, store)
      @log.warn("refused a body with more than #{limit}. The option max_body_values scales this " \
                'limit, but allows no more than 64 MB of text.')
      refusal(:content_too_large, store,
              detail: "A request with an Idempotency-Key can have at most #{limit}.")
    end

    def refusal(code, store, detail: nil)
      response = Response.problem(code, @request.correlation_id,
                                  error_url: store.error_url, detail: detail)
      @events.report(:refused, status: response.status, detail: code.to_s)
      in_place_of_handler(response)
    end

    def sealed_request(user, store)
      SealedRequest.new(members_for(user), @options.secrets, store, @log)
    end

    def members_for(user)
      members = @request.members(@rules.ignored_fields)
      @log.warn(PARTIAL_BODY) if @request.partial?
      members.merge(
        **user,
        existing_handler: true,
        tenant: id_from(:tenant, 'tenant')&.then { |tenant| Keys.user(tenant) },
        ttl: @rules.ttl,
        key_format: @options.key_format,
        replay_cookies: (true if @rules.replay_cookies.present?),
        action: Request.text(@events.action),
        create_principal: (false unless @options.create_principals)
      ).compact
    end

    def after_error(error)
      is_unavailable = Retry.unavailable?(error)
      report_failure(is_unavailable ? 503 : Compat.status_of(error), error)
      return unavailable(error) if is_unavailable

      advice = Failure.of(error)&.advice
      raise advice ? Refused.new("#{route} committed nothing: #{advice}") : error
    end

    def unavailable(error)
      correlation_id = @request.correlation_id
      reason = [error.message, error.cause&.message].compact.uniq.join(' ')
      @log.error("service_unavailable #{reason} (Correlation-Id #{correlation_id})")
      in_place_of_handler(Response.problem(:service_unavailable, correlation_id))
    end

    # Prepares a response that does not come from the handler. If the key came from a form, some
    # problems become an HTML page.
    def in_place_of_handler(response)
      @request.forget_handler
      log_remedy(response)
      page = Form.page(response.problem_code)
      page && @request.form_key? ? response.show(page) : response
    end

    # The response tells the client what to do, and the log tells the operator.
    def log_remedy(response)
      return if response.other_secret? # SealedRequest has logged the cause

      @log.warn(WRONG_FORMAT) if response.needs_uuid?
      @log.warn(UNKNOWN_OUTCOME) if !atomic? && response.problem_code == 'outcome_unknown'
    end
  end
end
