# The object that handlers find as request.idempotency.
require 'pg_idempotency/base/errors'
require 'pg_idempotency/base/keys'
require 'pg_idempotency/transaction/hooks'

class PgIdempotency
  # Each request gets a new Context. sig/pg_idempotency.rbs has the types.
  class Context
    # in_steps throws this tag if the request has no claimed key, and Exchange catches it.
    NEEDS_KEY = Object.new
    STEPS_WITH_OWN_COMMITS = 'A controller in steps cannot have own commits. Give its route the ' \
                             'rule atomic: true.'.freeze

    def initialize(options, claim: nil, steps: nil, own_commits: nil, on_secret: nil)
      @options = options
      @claim = claim
      @steps = steps
      @own_commits = own_commits
      @on_secret = on_secret
      @in_steps = false
    end

    # 1 in a request with a key, because a handler runs once per request, and otherwise 0.
    def attempt = @claim ? 1 : 0

    # Returns a key for a call to another service, such as key('charge') for a payment provider. The
    # key is the same in every retry. Without an Idempotency-Key, it is random.
    def key(purpose)
      return SecureRandom.uuid unless @claim

      Keys.derived(@claim.principal_id, @claim.key, purpose.to_s)
    end

    # Declares that the response contains a secret that is shown only once, such as a new token. The
    # response is then not stored, and a retry gets a 409.
    def one_time_secret
      @on_secret&.call
      true
    end

    # Calls the block after the commit of the request, or of the current step.
    def on_commit(&block)
      raise ArgumentError, 'on_commit needs a block' unless block

      Hooks.add(@options.pool, @own_commits ? -> { @own_commits.add_hook(block) } : block)
      nil
    end

    # With own commits, call mark_effect before an effect that the gem cannot see, such as a call
    # to a bank. If the handler then fails, a retry is refused and cannot repeat the effect. With
    # atomic: true, or without a key, mark_effect does nothing.
    def mark_effect
      @own_commits&.mark
      nil
    end

    # Allows the handler to call step. A request without a key ends here, with a 400, unless its
    # route is excluded.
    def in_steps
      throw NEEDS_KEY unless @claim || @steps
      raise Refused, STEPS_WITH_OWN_COMMITS if @own_commits

      @in_steps = true
      nil
    end

    # Runs the block in a short transaction of its own, and returns the block's result after a round
    # trip through JSON. A retry gets the stored result, and does not run the block.
    def step(name, &block)
      raise 'step needs in_steps in its controller' unless @in_steps
      raise ArgumentError, 'step needs a block' unless block

      @steps.run(name.to_s, &block)
    end

    # Exceptions print `inspect`, so leave out the options and the Rack environment.
    def inspect = "#<#{self.class} attempt #{attempt}>"
  end
end
