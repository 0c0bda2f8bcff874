# Runs a program without the gem and behind it, and compares the two.
module RandomHandlers
  class Judge
    # The words of a refusal, and its id in base/limits.rb.
    LIMITS = {
      'controls a transaction with SQL' => 'rails-commit-as-sql',
      'asks for a stricter isolation level' => 'rails-stricter-isolation',
      'broke a deferred constraint' => 'rails-deferred-constraint',
      'status 307 after a write' => 'rails-redirect-after-write'
    }.freeze

    # kind is :same, :refused, :unlisted for a refusal that is not a limit, or :different.
    Verdict = Struct.new(:kind, :reason) do
      def fault? = %i[unlisted different].include?(kind)
    end

    SAME = Verdict.new(:same).freeze

    # ending is the status with the body, or the class of the exception.
    Run = Struct.new(:ending, :error, :seen, :rows, :hooks, keyword_init: true) do
      def success? = error.nil? && ending.first < 400
    end

    # The work that stays if the request fails: none, or that of some steps.
    Kept = Struct.new(:rows, :hooks)

    def initialize(database)
      @database = database
    end

    def verdict(program)
      @database.prepare_for(program)
      kept = [Kept.new([], [])]
      plain = without_gem(program) do |handler|
        kept << Kept.new(inside(@database.rows), handler.hooks.sort)
      end
      first, again = behind_gem(program)
      return different('a connection is not back in the pool') if @has_leaked

      found = compare(plain, first, kept)
      found.fault? ? found : compare_retry(first, again) || found
    end

    private

    def different(reason) = Verdict.new(:different, reason)

    # The writes of other threads are outside of the key, as pg_idempotency.rb says.
    def inside(rows) = rows.grep_v(/\Aelsewhere/)

    def without_gem(program, &after_step)
      handler = Interpreter.new(program, &after_step)
      run = send_request(handler, handler, nil)
      run.rows = @database.take_rows
      run
    end

    def behind_gem(program)
      handler = Interpreter.new(program)
      app = PgIdempotency.new(handler, principal: ->(_env) { 'random' }, atomic: true)
      key = Internal::Keys.random
      @has_leaked = false
      first = send_request(app, handler, key)
      first.rows = @database.rows
      again = send_request(app, handler, key)
      again.rows = @database.take_rows
      [first, again]
    end

    def send_request(app, handler, key)
      env = { 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/', 'HTTP_IDEMPOTENCY_KEY' => key }
      status, _headers, body = app.call(env)
      Run.new(ending: [status, body.to_a.join.b], seen: handler.seen, hooks: handler.hooks.sort)
    rescue StandardError => e
      Run.new(ending: e.class, error: e, seen: handler.seen, hooks: handler.hooks.sort)
    ensure
      handler.finish
      @has_leaked ||= Thing.connection_pool.stat[:busy].positive? if key
      Thing.connection_pool.release_connection
    end

    def compare(plain, keyed, kept)
      return compare_other_ending(keyed, kept) unless same_ending?(plain, keyed)
      return different('the handler saw other values or errors') unless keyed.seen == plain.seen
      return compare_effects(plain, keyed) if plain.success?

      effect_of(keyed) == kept.last ? SAME : different('an error has an effect')
    end

    # Behind the gem, a conflict becomes a 503.
    def same_ending?(plain, keyed)
      return keyed.ending == plain.ending unless plain.ending == ActiveRecord::SerializationFailure

      keyed.error.nil? && keyed.ending.first == 503
    end

    def effect_of(run) = Kept.new(inside(run.rows), run.hooks)

    def compare_effects(plain, keyed)
      return different('it committed other rows') unless keyed.rows == plain.rows

      keyed.hooks == plain.hooks ? SAME : different('other hooks ran')
    end

    def compare_other_ending(keyed, kept)
      return different('it has another response') if keyed.success?
      return different('it failed, but has an effect') unless kept.include?(effect_of(keyed))

      words = keyed.error&.message || "status #{keyed.ending.first}"
      limit = LIMITS.keys.find { |known| words.include?(known) }
      limit ? Verdict.new(:refused, limit) : Verdict.new(:unlisted, words[/.{0,70}/])
    end

    def compare_retry(first, again)
      return different('a retry changed rows') unless again.rows == first.rows
      return different('a retry ran a hook') unless again.hooks == first.hooks

      different('a retry has another response') unless again.ending == first.ending
    end
  end
end
