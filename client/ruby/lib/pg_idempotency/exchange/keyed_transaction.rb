# Runs a request with atomic: true, or a step, as docs/protocol.md says: open, run, close and
# commit. The replies of the SQL functions say what comes next. We repeat our own statements after a
# temporary error, but never the handler, because a rollback does not undo what it did in memory.
require 'pg_idempotency/base/limits'
require 'pg_idempotency/exchange/steps'
require 'pg_idempotency/store/retry'
require 'pg_idempotency/store/store'
require 'pg_idempotency/transaction/transaction'

class PgIdempotency
  class KeyedTransaction
    UNDONE = 'ended with an error, which rolled back a write that it had committed. To keep such ' \
             'a write, give the route the rule atomic: false, or make it on another ' \
             'connection.'.freeze
    NO_STATEMENT = 'ran no statement in its transaction. If it wrote to the database, it used ' \
                   'another connection, and a retry can write again. With the rule atomic: ' \
                   'false, the gem watches all connections of the gem pg.'.freeze
    CUT_OFF = 'lost its connection. A time limit may have ended it: idempotency.idle_timeout, ' \
              'idle_in_transaction_session_timeout, transaction_timeout, or that of a pooler. If ' \
              'so, raise that limit.'.freeze
    WAIT_BETWEEN_STEPS = 'Or let the controller wait between its steps.'.freeze
    HOOKS_LOST = 'may have committed, but its hooks did not run.'.freeze
    RUNS_ONCE = 'A handler runs once per request, so the client has to retry.'.freeze

    # reply is the server's last reply, and result comes from the work if it ran. The kinds are:
    #
    #   :committed        the work and its result are in the database
    #   :found_committed  an earlier attempt, whose COMMIT had no reply, has committed both
    #   :not_stored       the work is rolled back, and the client gets its result
    #   :replaced         the reply has a response that takes the place of the result
    #   :skipped          the step is done, and the reply has its result
    #   :left             the handler has left the transaction for its steps
    #   :new_principal    the server has added the principal, so the next attempt can claim the key
    #   :again            another attempt may succeed. error says why, unless the handler caught it
    Outcome = Struct.new(:kind, :reply, :result, :error, keyword_init: true) do
      def self.of(reply, result = nil) = new(kind: kind_of(reply), reply: reply, result: result)

      def self.kind_of(reply)
        case reply.next
        when 'commit' then :committed
        when 'committed' then :found_committed
        when 'skip' then :skipped
        when 'commit_and_again' then :new_principal
        when 'again' then :again
        else reply.status ? :replaced : :not_stored
        end
      end
    end

    # An attempt whose COMMIT had no reply.
    Doubt = Struct.new(:claim, :result, :hooks, keyword_init: true)

    # request is a SealedRequest, and step the name of a step.
    def initialize(store, lease, request, events, log, step: nil)
      @store = store
      @lease = lease
      @request = request
      @step = step
      @events = events
      @log = log
      @objection = nil # the reason why the work cannot run again
      @retry = Retry.new
      @doubt = nil
      @steps = nil
      @resumed = false # whether an earlier attempt had finished steps when the handler began
    end

    # Returns an Outcome that is :committed, :found_committed, :not_stored or :replaced.
    def run_handler(handler)
      @steps = Steps.new(self, @lease, @log)
      outcome = @steps.unless_ended do
        run { |transaction, claim| lend_to(handler, transaction, claim) }
      end
      outcome.kind == :left ? store_after_steps(outcome.result) : outcome
    rescue Steps::Refusal => e
      Outcome.new(kind: :replaced, reply: e.reply)
    end

    def for_step(name)
      KeyedTransaction.new(@store, @lease, @request, @events.of_step(name), @log, step: name)
    end

    # The block gets the Transaction and the claim, and returns a Response or a Steps::Result. It
    # runs at most once. Returns the last Outcome.
    def run
      attempts do |transaction, claim|
        raise Exhausted, @objection if @objection

        @lease.check_session
        @objection = RUNS_ONCE
        @events.report(:started)
        yield transaction, claim
      end
    end

    private

    def lend_to(handler, transaction, claim)
      @resumed = claim.has_steps == true
      @steps.before_first { transaction.leave }
      handler.prepare(claim: claim, steps: @steps)
      response = transaction.lend { handler.run }
      raise @steps.ending if @steps.ending

      @log.warn(NO_STATEMENT) unless response.error? || transaction.used?
      response
    end

    # Opens the request again, with attempts of its own, and closes it with this response.
    def store_after_steps(response)
      response.effect = true
      @objection = nil
      @retry = Retry.new
      attempts { response }
    end

    def attempts(&work)
      loop do
        outcome = attempt(&work)
        case outcome.kind
        when :new_principal then @retry.after_new_principal
        when :again then again(outcome.error)
        else return outcome.tap { report(outcome) }
        end
      end
    rescue StandardError
      @log.error(HOOKS_LOST) if @doubt&.hooks&.any?
      raise
    end

    def attempt(&work)
      transaction = nil
      begin
        in_one_piece { transaction = Transaction.new(@lease, @log) }
        outcome = follow(transaction, &work)
      ensure
        finish(transaction) if transaction
      end
      @doubt.hooks.after_commit(@events) if outcome.kind == :found_committed
      @log.warn(UNDONE) if outcome.kind != :again && transaction.undid_a_commit?
      outcome
    rescue StandardError => e
      after_error(e, transaction)
    end

    # Lets a timeout interrupt the block only while the block waits, such as for PostgreSQL.
    def in_one_piece(&block) = Thread.handle_interrupt(Object => :on_blocking, &block)

    def follow(transaction, &work)
      reply = transaction.open(@store, @request, @step, @doubt&.claim)
      case reply.next
      when 'run' then run_and_close(transaction, reply.claim, &work)
      when 'committed' then Outcome.of(reply, @doubt.result)
      when 'commit_and_again'
        transaction.commit
        Outcome.of(reply)
      else Outcome.of(reply)
      end
    end

    def run_and_close(transaction, claim)
      @doubt&.hooks&.after_lost_commit(@events) # the key is free, so that COMMIT has failed
      @doubt = nil
      result = yield transaction, claim
      return Outcome.new(kind: :left, result: result) if transaction.state == :left
      return Outcome.new(kind: :not_stored, result: result) if result.unrouted?

      # A step gets a replay here if a concurrent retry has finished the request.
      Outcome.of(@request.unsealed(close(transaction, claim, result)), result)
    end

    def close(transaction, claim, result)
      facts, body = arguments_for(result)
      facts[:sqlstates] = transaction.sqlstates if transaction.sqlstates.any?
      if result.error?
        facts.merge!(steps: @steps.names.map { |name| Request.text(name) }, resumed: @resumed)
        transaction.undo_and_close(@store.close(claim, facts.merge(undone: true), body))
      else
        facts[:has_effect] = true if transaction.hooks.any?
        transaction.close(@store.close(claim, facts, body))
      end
    rescue PG::Error => e
      if transaction.state == :in_doubt
        @doubt = Doubt.new(claim: claim, result: result, hooks: transaction.hooks)
        @events.report(:in_doubt, error: e)
      end
      raise
    ensure
      is_interrupted = transaction.state == :in_doubt && @doubt.nil?
      @log.error(HOOKS_LOST) if is_interrupted && transaction.hooks.any?
    end

    def arguments_for(result)
      @step ? @request.arguments_for_step(@step, result.content) : @request.arguments_for(result)
    end

    # The connection goes back to the pool before any hook runs.
    def finish(transaction)
      in_one_piece { transaction.finish }
      @store.note_errors(transaction.sqlstates)
      case transaction.state
      when :committed then transaction.hooks.after_commit(@events)
      when :rolled_back then transaction.hooks.after_rollback(@events)
      end
    end

    def after_error(error, transaction)
      raise error if transaction&.state == :left # each step has attempts of its own

      Store.log_missing_grant(error, @lease, @log) if error.equal?(transaction&.call_error)
      if @objection && Failure.of(error)&.ends_session?
        @objection = "#{@log.route} #{CUT_OFF} #{remedy_for_time_limit}"
        return Outcome.new(kind: :again, error: error) # only to ask for the outcome of a COMMIT
      end

      unless @retry.temporary?(error) || transaction&.replaces_connection?
        @log.warn(UNDONE) if transaction&.undid_a_commit?
        raise error
      end

      Outcome.new(kind: :again, error: error)
    end

    def remedy_for_time_limit = @step ? WAIT_BETWEEN_STEPS : Limits::OWN_COMMITS

    # Pauses before the next attempt. If the work cannot run again, an attempt is still needed after
    # a COMMIT without a reply, only to ask for that COMMIT's outcome.
    def again(error)
      raise Exhausted, @objection if @objection && @doubt.nil?

      @retry.pause
      @events.report(:retried, error: error)
    rescue Exhausted => e
      raise e, cause: error # the log shows the cause
    end

    def report(outcome)
      case outcome.kind
      when :committed, :found_committed then @events.report(:stored, status: outcome.result.status)
      when :not_stored then @events.report(:not_stored, status: outcome.result.status)
      when :replaced, :skipped then @events.report_reply(outcome.reply)
      end
    end
  end
end
