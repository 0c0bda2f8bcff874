# The protocol of docs/protocol.md for a request or a step: open, run, close and commit, with all
# attempts. The server says what comes next.
require 'pg_idempotency/retry'
require 'pg_idempotency/store'
require 'pg_idempotency/transaction'

class PgIdempotency
  class KeyedTransaction
    UNDONE = 'ended with an error, which rolled back a write that it had committed. To keep ' \
             'such a write, make it on another connection.'.freeze
    IDLED = 'lost its connection, because it waited for something else for longer than ' \
            'idle_in_transaction_session_timeout.'.freeze
    HOOKS_LOST = 'may have committed, but its hooks did not run.'.freeze
    SINGLE = 'The route has a single attempt, which has failed.'.freeze
    CHANGED = 'The handler cannot run again, because it has changed a record that was loaded before it.'.freeze

    Attempt = Struct.new(:transaction, :claim, :number, keyword_init: true)

    # reply is the last one of the server. result is that of the work, if it ran.
    Outcome = Struct.new(:reply, :result, keyword_init: true) do
      def committed? = %w[commit committed].include?(reply.next)

      # The handler has left the transaction for its steps.
      def left? = reply.next == 'run'

      # The server has a response that takes the place of the result.
      def replaced? = reply.next == 'send' && !reply.status.nil?
    end

    # An attempt whose COMMIT had no reply.
    Doubt = Struct.new(:claim, :result, :hooks, keyword_init: true)

    # request has the members for idempotency_open.
    def initialize(store, lease, request, events, log, single_attempt:)
      @store = store
      @lease = lease
      @request = request
      @events = events
      @log = log
      @single_attempt = single_attempt
      @has_run = false
      @may_run = true
      @retry = Retry.new
      @doubt = nil
    end

    def for_step(name)
      KeyedTransaction.new(@store, @lease, @request.merge(step: name), @events.of_step(name), @log, single_attempt: @single_attempt)
    end

    # The block gets an Attempt, and returns a Response or a Steps::Result. Returns an Outcome.
    def run(earlier_records)
      attempts do |attempt|
        raise Exhausted, SINGLE unless @may_run
        raise Exhausted, CHANGED if @has_run && !earlier_records.unchanged?

        @has_run = true
        @may_run = !@single_attempt
        @events.report(:started)
        yield attempt
      end
    end

    # Opens the request again, with attempts of its own, and closes it with this response.
    def store_after_steps(response)
      response.effect = true
      @may_run = true
      @retry = Retry.new
      attempts { response }
    end

    private

    def attempts(&work)
      loop do
        outcome = attempt(&work)
        case outcome&.reply&.next
        when 'commit_and_again' then @retry.after_new_principal
        when 'again' then again(nil)
        when String then return outcome.tap { report(outcome) }
        end
      end
    rescue StandardError
      @log.error(HOOKS_LOST) if @doubt&.hooks&.any?
      raise
    end

    # Returns nothing after an error that another attempt can avoid.
    def attempt(&work)
      transaction = nil
      begin
        in_one_piece { transaction = Transaction.new(@lease, @log) }
        transaction.forget_prepared_statements if @retry.stale_plan?
        outcome = follow(transaction, &work)
      ensure
        finish(transaction) if transaction
      end
      @doubt.hooks.after_commit(@events) if outcome.reply.next == 'committed'
      @log.warn(UNDONE) if outcome.reply.next != 'again' && transaction.undid_a_commit?
      outcome
    rescue StandardError => e
      after_error(e, transaction)
    end

    # A timeout can interrupt the block only while it waits for the server.
    def in_one_piece(&block) = Thread.handle_interrupt(Object => :on_blocking, &block)

    def follow(transaction, &work)
      reply = transaction.open(@store.open(@request, @doubt&.claim))
      return Outcome.new(reply: reply, result: @doubt.result) if reply.next == 'committed'

      transaction.commit if reply.next == 'commit_and_again'
      reply.next == 'run' ? run_and_close(transaction, reply, &work) : Outcome.new(reply: reply)
    end

    def run_and_close(transaction, opened)
      @doubt&.hooks&.after_lost_commit(@events) # the key is free, so that COMMIT has failed
      @doubt = nil
      claim = opened.claim
      result = yield Attempt.new(transaction: transaction, claim: claim, number: @retry.attempt)
      return Outcome.new(reply: opened, result: result) if transaction.state == :left
      return Outcome.new(reply: Store::Reply.new(next: 'send'), result: result) if result.unrouted?

      Outcome.new(reply: close(transaction, claim, result), result: result)
    end

    def close(transaction, claim, result)
      facts = result.facts
      facts[:sqlstates] = transaction.sqlstates if transaction.sqlstates.any?
      if result.error?
        transaction.undo_and_close(@store.close(claim, facts.merge(undone: true), result.content))
      else
        facts[:has_effect] = true if transaction.hooks.any?
        transaction.close(@store.close(claim, facts, result.content))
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

    # The connection goes back to the pool before any hook runs.
    def finish(transaction)
      in_one_piece { transaction.finish }
      case transaction.state
      when :committed then transaction.hooks.after_commit(@events)
      when :rolled_back then transaction.hooks.after_rollback(@events)
      end
    end

    def after_error(error, transaction)
      raise error if transaction&.state == :left # each step has attempts of its own

      unless @retry.temporary?(error)
        @log.warn(UNDONE) if transaction&.undid_a_commit?
        raise error
      end
      # The driver reports 25P03 as a lost connection. The handler would wait too long again.
      has_idled = Failure.of(error).lost? && transaction&.idled?
      raise Exhausted, "#{@log.route} #{IDLED}" if has_idled

      again(error)
      nil
    end

    # After a COMMIT without a reply, the next attempt only asks for its outcome.
    def again(error)
      raise Exhausted, SINGLE unless @may_run || @doubt

      @retry.pause
      @events.report(:retried, error: error)
    end

    def report(outcome)
      reply = outcome.reply
      if outcome.committed?
        @events.report(:stored, status: outcome.result.status)
      elsif reply.next == 'skip' || outcome.replaced?
        @events.report(reply.replay? ? :replayed : :refused, status: reply.status)
      elsif !outcome.left?
        @events.report(:not_stored, status: outcome.result.status)
      end
    end
  end
end
