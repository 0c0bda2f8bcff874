# Runs a request with own commits, as docs/protocol.md says: claim the key, let the handler commit
# by itself, and close the key. The replies of the SQL functions say what comes next.
require 'pg_idempotency/base/compat'
require 'pg_idempotency/http/response'
require 'pg_idempotency/own_commits/attempt'
require 'pg_idempotency/own_commits/background'
require 'pg_idempotency/own_commits/claims'
require 'pg_idempotency/own_commits/effects'
require 'pg_idempotency/own_commits/marked_commit'
require 'pg_idempotency/own_commits/missing_connections'
require 'pg_idempotency/own_commits/open_transactions'
require 'pg_idempotency/own_commits/outer_commit'
require 'pg_idempotency/own_commits/slow_attempts'
require 'pg_idempotency/own_commits/stream'
require 'pg_idempotency/own_commits/unknown_outcome'
require 'pg_idempotency/own_commits/watcher'
require 'pg_idempotency/store/retry'

class PgIdempotency
  class OwnCommits
    NOT_CLOSED = 'could not close its key, so a retry may not get this response.'.freeze
    NO_WRITE = 'succeeded without a write that the gem could see, apart from caches and ' \
               'bookkeeping. If it has another effect, such as a payment or a job that goes ' \
               'straight to Sidekiq, call request.idempotency.mark_effect() first, or a retry ' \
               'can repeat it. A route that only reads needs nothing.'.freeze
    STORED_ERROR = 'responded with an error after a temporary database error. It had also ' \
                   'committed a write, so its retries get that response. If the write was only ' \
                   'bookkeeping, list its table in the setting bookkeeping_tables. The right ' \
                   'response to such an error is a 5xx.'.freeze
    LOST_MARK = 'had committed, but its key has lost that commit. Either PostgreSQL has lost it ' \
                'in a crash or a failover, or somebody has deleted the key.'.freeze
    FIRST_USE = Mutex.new

    # kind is :responded if the response is the handler's, and :replaced if it is the server's.
    Outcome = Struct.new(:kind, :response)

    # Other gems wrap the same methods with alias_method, which fails after a prepend, so we install
    # our wrappers only at the first request with own commits. Other applications never get them.
    def self.install
      FIRST_USE.synchronize do
        next if PG::Connection < Watcher

        Effects.install
        MissingConnections.install
        PG::Connection.prepend(Watcher)
      end
    end

    def initialize(store, lease, handler, events, log)
      @store = store
      @lease = lease
      @handler = handler
      @events = events
      @log = log
      @request = nil
      @reply = nil # the reply of idempotency_open
      @attempt = nil
      @unknown_outcome = nil
      @exception = nil # of the handler
      @outer_commit = nil # an OuterCommit, if the handler has left writes for one
      @status_without_response = 500
    end

    # request is a SealedRequest. Raises Turns::TimedOut if another attempt keeps the key for too
    # long.
    def claim(request)
      OwnCommits.install
      @request = request
      claims = Claims.new(@store, @lease, @events, @log)
      @reply, key = Watcher.unwatched { claims.open(request) }
      return unless key

      @attempt = Attempt.new(key, @lease.deadline, @events, @log)
      @unknown_outcome = UnknownOutcome.new(request.members, key.claim, @events, @log)
    end

    # Call respond after claim. Returns an Outcome, or raises the exception of the handler.
    def respond
      return SLOW_ATTEMPTS.running(@request.members) { run_handler } if @attempt

      @events.report_reply(@reply)
      Outcome.new(:replaced, Response.of(@reply))
    end

    private

    def run_handler
      is_reported = false
      outcome = unless_warden_throws { call_handler }
      is_reported = true
      outcome.response.is_a?(Response) ? close_when_final(outcome.response) : outcome
    rescue StandardError => e
      raise if is_reported

      is_reported = true
      after_exception(e)
    rescue Exception => e # rubocop:disable Lint/RescueException
      @exception = e
      @status_without_response = Compat.status_of(e)
      raise
    ensure
      # The run is not yet reported if a timeout or a throw has ended it.
      close(@handler.facts_of_failure(@status_without_response)) unless is_reported
    end

    # After a failed login, Devise leaves the controller with throw :warden, and responds with a
    # 401.
    def unless_warden_throws
      thrown = catch(:warden) { return yield }
      @status_without_response = 401
      throw :warden, thrown
    end

    def call_handler
      Attempt.current&.mark # a handler that sends this request will not see its writes
      @handler.prepare(claim: @reply.claim, own_commits: @attempt)
      @events.report(:started)
      status, headers, body = following_open_writes { @handler.call }
      stream = Stream.new(body, @handler)
      return streamed(status, headers, stream) unless stream.hold_back?(status, headers)

      Outcome.new(:responded, @handler.response_of(status, headers, stream.read))
    end

    # The handler can leave writes in a transaction of an earlier middleware. A success then waits
    # for that commit. A failure closes the key before the commit, so it has to mark the key now. So
    # does a key that is inside of such a transaction itself, as in a transactional test.
    def following_open_writes(&handler)
      transactions = OpenTransactions.new
      response = transactions.follow(&handler)
    ensure
      drivers = transactions.drivers(@lease.deadline).select { |driver| open_write?(driver) }
      can_wait = response && response.first.to_i < 400 && @attempt.key.committed?
      if drivers.any?
        can_wait ? @outer_commit = OuterCommit.new(@attempt, drivers) : @attempt.mark
      end
    end

    def open_write?(driver)
      return false if @attempt.key.commits_with?(driver)

      Watcher.unwatched { MarkedCommit.new(driver, @attempt).may_have_written? }
    rescue PG::Error => e
      @attempt.note(e)
      true # the handler counts on a transaction that has just failed
    end

    # The client has the status and the headers before the key is closed.
    def streamed(status, headers, stream)
      @attempt.note_sent
      own_headers = headers.to_h.dup # later middleware changes them
      stream.on_end do |bytes|
        response = @handler.response_of(status, own_headers, bytes || ''.b)
        response.incomplete = bytes.nil?
        close_when_final(response)
      end
      Outcome.new(:responded, [status, headers, stream])
    end

    def close_when_final(response)
      return close_with(response) unless @outer_commit

      @attempt.note_sent
      @outer_commit.on_end do |has_committed|
        has_committed ? close_with(response) : close(@handler.facts_of_failure(500))
      end
      Outcome.new(:responded, response.dup)
    end

    def close_with(response)
      response.incomplete = true if response.size > Response::Buffer::SIZE_MAX || response.hijacked?
      response.temporary = true if response.unrouted? && response.error?
      response.effect = true if @attempt.hooks? && !response.error?
      has_hooks = @attempt.hooks?
      reply = close(*@request.arguments_for(response))
      return Outcome.new(:responded, response) if reply.nil?
      return Outcome.new(:replaced, Response.of(reply)) if replaces?(reply)

      @log.warn(NO_WRITE) if !has_hooks && success_without_write?(response)
      response.not_stored = reply.next != 'stored'
      return Outcome.new(:responded, response) if response.not_stored

      @handler.stored(response)
      Outcome.new(:responded, response.as_stored(reply))
    end

    # After a temporary error, a write may have committed although its reply was lost.
    def success_without_write?(response)
      return false if !Response.success?(response.status) || response.page_with_form?

      !@attempt.marked? && !@attempt.temporary_error?
    end

    # If a retry has taken the key over, the exception is most likely the refusal of the mark.
    def after_exception(error)
      @exception = error
      status = Compat.status_of(error)
      reply = close(@handler.facts_of_failure(status))
      @events.report(:failed, status: status, error: error) unless @unknown_outcome.reported?
      raise error unless reply && replaces?(reply)

      @log.error("#{error.class}: #{error.message}")
      Outcome.new(:replaced, Response.of(reply))
    end

    def replaces?(reply) = reply.next == 'watch' && !reply.status.nil?

    # Closes the key. Returns the server's reply, or nil if the close has failed or goes on in the
    # background.
    def close(facts, body = nil)
      reply = Retry.new.run { @attempt.close(facts, body) }
      after_close(reply, facts)
      reply
    rescue StandardError => e
      after_failed_close(e, facts, body)
      nil
    end

    def after_failed_close(error, facts, body)
      can_wait = Retry.unavailable?(error) && @attempt.outlives_connection?
      return give_up(error, facts[:status]) unless can_wait

      @events.report(:in_doubt, error: error)
      @attempt.note_sent
      on_failure = ->(last) { give_up(last, facts[:status]) }
      Background.keep_trying(on_failure: on_failure, deadline: @lease.deadline) do
        after_close(@attempt.close(facts, body), facts)
      end
    end

    def give_up(error, status)
      @log.error("#{NOT_CLOSED} #{error.class}: #{error.message}")
      Watcher.unwatched { Store.log_missing_grant(error, @lease, @log) }
      if @attempt.marked? && @attempt.outlives_connection?
        @unknown_outcome.report(status, @exception || error)
      else
        @events.report(:failed, error: error)
      end
      @attempt.abandon
    end

    def after_close(reply, facts)
      release_connection
      if reply.next == 'stored' && facts[:status] >= 400 && @attempt.temporary_error?
        @log.warn(STORED_ERROR)
      end
      report_close(reply, facts[:status])
      report_failure(reply, facts)
      reply.next == 'watch' || facts[:status] >= 400 ? @attempt.drop_hooks : @attempt.run_hooks
      release_connection # a hook can take a connection
    end

    def report_close(reply, status)
      if replaces?(reply) && @attempt.marked?
        @log.error(LOST_MARK)
      else
        @events.report(reply.next == 'stored' ? :stored : :not_stored, status: status)
      end
      @events.report_reply(reply) if refuses?(reply)
    end

    def report_failure(reply, facts)
      status = refuses?(reply) ? reply.status : facts[:status]
      if @attempt.outcome_unknown?(facts, reply)
        @unknown_outcome.report(status, @exception)
      elsif @attempt.lost_key?(reply)
        @unknown_outcome.report(status, @exception, UnknownOutcome::LOST_KEY)
      end
    end

    # Whether the client gets the 409 of this reply.
    def refuses?(reply) = replaces?(reply) && !@attempt.sent?

    # Gives the connection back, unless it has an open transaction. Rails makes the same exception.
    # During an outer commit, Active Record is still using the connection.
    def release_connection
      return if @outer_commit || @lease.open_transactions.positive?

      @lease.discard_if_lost # our close may have lost the connection
      @lease.release
    end
  end
end
