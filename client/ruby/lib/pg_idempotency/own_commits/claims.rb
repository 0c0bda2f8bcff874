# Claims the key of a request with own commits, and waits while another attempt has it.
require 'json'
require 'securerandom'
require 'pg_idempotency/own_commits/background'
require 'pg_idempotency/own_commits/committed_key'
require 'pg_idempotency/own_commits/connections'
require 'pg_idempotency/own_commits/enclosed_key'
require 'pg_idempotency/own_commits/slow_attempts'
require 'pg_idempotency/store/retry'
require 'pg_idempotency/store/turns'

class PgIdempotency
  class OwnCommits
    class Claims
      FIRST_PAUSE_SECONDS = 0.02
      LONGEST_PAUSE_SECONDS = 0.25
      LOADED_AT = Process.clock_gettime(Process::CLOCK_MONOTONIC)
      NOT_RELEASED = 'may have claimed its key, and could not release it.'.freeze
      NOT_WAITING = 'sent request_in_progress without waiting, because the first request began ' \
                    'before this process and may have died in a crash. If new processes start ' \
                    'often, let clients retry that 409.'.freeze

      def initialize(store, lease, events, log)
        @store = store
        @lease = lease
        @events = events
        @log = log
        @connections = Connections.new(lease, store, log)
        @retry = Retry.new
        @pause = FIRST_PAUSE_SECONDS
        @deadline = store.turns.deadline
        @is_in_doubt = false # whether the key may be ours, although we have no reply that says so
      end

      # Returns the last reply of idempotency_open, and the key if the handler has to run. request
      # is a SealedRequest.
      def open(request)
        @members = request.members
        # We ask before we open, because the attempt can end while the reply is on its way.
        @has_met_attempt_here = SLOW_ATTEMPTS.running?(@members)
        key = nil
        reply = request.open(attempt: SecureRandom.uuid) do |members|
          last, key = open_and_wait(@store.open(members, nil))
          last
        end
        [reply, key]
      end

      private

      def open_and_wait(statement)
        reply = nil
        loop do
          reply, key = open_with_attempts(statement)
          if reply.next == 'commit_and_again' then @retry.after_new_principal
          elsif may_wait?(reply) then wait
          else
            return [reply, key]
          end
        end
      ensure
        SLOW_ATTEMPTS.end_wait(in_vain: reply && in_progress?(reply))
        release_later(statement) if @is_in_doubt
      end

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

      def open_with_attempts(statement)
        @lease.check_session
        driver = @lease.driver(@log)
        driver.healthy? ? open_enclosed(driver, statement) : open_and_commit(driver, statement)
      rescue StandardError => e
        Store.log_missing_grant(e, @lease, @log)
        raise unless @retry.temporary?(e) || @lease.replace_read_only(e)

        @lease.release
        @retry.pause
        @events.report(:retried, error: e)
        retry
      ensure
        @lease.release
      end

      def open_and_commit(driver, statement)
        was_in_doubt = @is_in_doubt
        @is_in_doubt = true
        adapter = @lease.connection
        reply = Store::Reply.of(@connections.commit_on(adapter, driver, statement))
        @is_in_doubt = false
        return [reply, nil] unless reply.next == 'run'

        [reply, CommittedKey.new(reply.claim, @store, @connections, driver.database)]
      rescue PG::Error => e
        Failure.of(e).lost? ? @lease.discard(adapter) : @is_in_doubt = was_in_doubt
        raise
      end

      def open_enclosed(driver, statement)
        row = EnclosedKey.in_savepoint(driver, statement, key_wait: @store.key_wait)
        reply = Store::Reply.of(row)
        [reply, (EnclosedKey.new(reply.claim, @store, driver) if reply.next == 'run')]
      end

      def in_progress?(reply) = reply.problem_code == 'request_in_progress'

      def may_wait?(reply)
        return in_progress?(reply) && may_wait_for_slow_attempt?(reply) if reply.next != 'wait'
        return true unless older_than_process?(reply)

        @log.warn(NOT_WAITING)
        false
      end

      def may_wait_for_slow_attempt?(reply)
        milliseconds = JSON.parse(reply.body)['age_ms'] # missing after a minute
        return false if milliseconds.nil? || past_deadline?

        @has_met_attempt_here ||= SLOW_ATTEMPTS.running?(@members)
        @has_met_attempt_here || SLOW_ATTEMPTS.try_wait(milliseconds / 1000.0)
      end

      # An attempt that began before this process has most likely died with the process's
      # predecessor. After a crash, retries that waited for such attempts would take every thread.
      def older_than_process?(reply)
        milliseconds = JSON.parse(reply.body)['running_ms']
        !milliseconds.nil? && milliseconds > (now - LOADED_AT) * 1000
      end

      def past_deadline? = @deadline && now >= @deadline

      def wait
        raise Turns::TimedOut if past_deadline?

        sleep(@pause)
        @pause = [@pause * 2, LONGEST_PAUSE_SECONDS].min
      end

      # Releases a claim that may have committed without a reply. Otherwise retries would wait for a
      # handler that has never started.
      def release_later(statement)
        on_failure = ->(error) { @log.error("#{NOT_RELEASED} #{error.class}: #{error.message}") }
        Background.keep_trying(on_failure: on_failure) do
          reply = Store::Reply.of(@connections.commit(statement))
          next unless reply.next == 'run'

          @connections.commit(@store.close(reply.claim, { status: 503 }, nil))
        end
      end
    end
  end
end
