# One request: finds its key and its user, runs the handler, and chooses the response.
require 'pg_idempotency/context'
require 'pg_idempotency/earlier_records'
require 'pg_idempotency/events'
require 'pg_idempotency/keyed_transaction'
require 'pg_idempotency/lease'
require 'pg_idempotency/log'
require 'pg_idempotency/request'
require 'pg_idempotency/response'
require 'pg_idempotency/steps'
require 'pg_idempotency/timeouts'

class PgIdempotency
  class Exchange
    NO_STATEMENT = 'ran no statement in its transaction. If it wrote to the database, it used ' \
                   'another connection, and a retry can write again.'.freeze

    def initialize(app, env, options)
      @app = app
      @env = env
      @options = options
      @log = Log.new(env)
      @request = Request.new(env, options.header)
      @rules = options.routes.rules_for(env['REQUEST_METHOD'], @request.path)
      @lease = nil
      @events = nil
      @steps = nil # of the last run of the handler
      env['idempotency'] = Context.new(options)
    end

    # Returns a Response, or that of the application as it is.
    def respond
      return excluded if @rules.exclude

      user = identify if @rules.key_required || @request.key?
      return with_key(user) if user

      catch(Context::NEEDS_KEY) { return without_key }
      with_key(identify || raise(Refused, "#{route} runs in steps, but principal returned nil."))
    end

    # Errors show it, and the environment has secrets.
    def inspect = "#<#{self.class} #{route}>"

    private

    def route = @log.route

    def excluded
      catch(Context::NEEDS_KEY) { return @app.call(@env) }
      raise Refused, "#{route} runs in steps, so it cannot have the rule exclude."
    end

    # Returns the members for idempotency_open that say who sends the request, or nil.
    def identify
      @lease ||= Lease.new(@options.pool) # before principal can take a connection
      user = id_from(:principal, 'user')
      return { user: Keys.user(user) } if user

      guest = id_from(:guest, 'visitor').to_s
      { user: Digest::SHA256.hexdigest(guest), guest: true } unless guest.empty?
    end

    def id_from(option, owner)
      id = @options[option]&.call(@env) or return
      return id if Keys.identifies?(id)

      raise TypeError, "#{route}: #{option} returned a #{id.class}, whose text does not " \
                       "identify a #{owner}. Return the id of the #{owner}."
    end

    def without_key
      response = @app.call(@env)
      @log.warn("got an #{@options.header}, which has no effect, because principal returned nil.") if @request.key?
      response
    rescue StandardError => e
      raise unless Failure.of(e)&.lost?

      problem(:outcome_unknown, e)
    end

    def with_key(user)
      action = @options.action&.call(@env) || @request.default_action
      @events = Events.new(action.to_s, @options.on_event, @log)
      store = Retry.new.run { Store.of(@lease, @log) }
      members = members_for(user)
      response = store.turns.take(members.values_at(:tenant, :guest, :user, :key, :form_keys)) do
        in_turn(KeyedTransaction.new(store, @lease, members, @events, @log, single_attempt: @rules.single_attempt))
      end
      response || refusal(:request_in_progress, store)
    rescue TooLarge
      refusal(:content_too_large, store)
    rescue Steps::Refusal => e
      in_place_of_handler(Response.of(e.reply))
    rescue StandardError => e
      after_error(e)
    end

    def refusal(code, store)
      response = Response.problem(code, @request.correlation_id, error_url: store.error_url)
      @events.report(:refused, status: response.status)
      in_place_of_handler(response)
    end

    def members_for(user)
      @request.members(@rules.ignored_fields).merge(
        **user,
        tenant: id_from(:tenant, 'tenant')&.then { |tenant| Keys.user(tenant) },
        ttl: @rules.ttl,
        action: Request.text(@events.action),
        create_principal: (false unless @options.create_principals)
      ).compact
    end

    def in_turn(keyed)
      outcome = with_steps { keyed.run(EarlierRecords.of_request(@env)) { |attempt| handle(keyed, attempt) } }
      outcome = keyed.store_after_steps(outcome.result) if outcome.left?
      return in_place_of_handler(Response.of(outcome.reply)) if outcome.replaced?
      return outcome.result unless outcome.committed?

      outcome.result.amend(outcome.reply)
    end

    # A step that ends the request counts more than anything that the handler does afterwards.
    def with_steps
      begin
        outcome = yield
      rescue Halt, StandardError
        raise unless @steps&.ending
      end
      raise @steps.ending if @steps&.ending

      outcome
    end

    def handle(keyed, attempt)
      @request.reset
      transaction = attempt.transaction
      has_secret = @rules.one_time_secret
      @steps = Steps.new(keyed, transaction, @lease, @log, @env)
      on_secret = -> { has_secret = true }
      @env['idempotency'] = Context.new(@options, claim: attempt.claim, attempt: attempt.number,
                                                  steps: @steps, on_secret: on_secret)
      response = transaction.lend do
        Timeouts.watch(@env, @log) { Response.read(*@app.call(@env), log: @log) }
      end
      raise @steps.ending if @steps.ending

      response.secret = has_secret
      @log.warn(NO_STATEMENT) if response.status < 400 && !transaction.used?
      response
    end

    def after_error(error)
      is_unavailable = Retry.unavailable?(error)
      @events&.report(:failed, status: is_unavailable ? 503 : 500, error: error)
      return problem(:service_unavailable, error) if is_unavailable

      advice = Failure.of(error)&.advice
      raise advice ? Refused.new("#{route} committed nothing: #{advice}") : error
    end

    def problem(code, error = nil)
      correlation_id = @request.correlation_id
      if error
        reason = [error.message, error.cause&.message].compact.uniq.join(' ')
        @log.error("#{code} #{reason} (Correlation-Id #{correlation_id})")
      end
      in_place_of_handler(Response.problem(code, correlation_id))
    end

    # A browser gets a page if it sent a form.
    def in_place_of_handler(response)
      @request.forget_handler
      page = Form.page(response.problem_code)
      page && @request.form_key? ? response.show(page) : response
    end
  end
end
