# One run of a handler with own commits. All threads that work for the request share it.
require 'pg_idempotency/base/current'
require 'pg_idempotency/base/failure'

class PgIdempotency
  class OwnCommits
    class Attempt
      NO_CONNECTION = '08001'.freeze
      LOST_CONNECTION = '08006'.freeze
      # The SQLSTATEs that idempotency_end_attempt treats as temporary.
      TEMPORARY = /\A(40001|40P01|55P03|25006|IK001|08...|53...|57...)\z/
      HOOKS_LOST = 'did not run its hooks.'.freeze

      # The attempt of the running code, or nil.
      def self.current = Current.request&.attempt

      # The attempt of the running code, if its effects still need a mark.
      def self.watching
        attempt = current
        attempt if attempt&.watching?
      end

      # A CommittedKey or an EnclosedKey.
      attr_reader :key

      # The Deadline for the gem's statements on the handler's connections.
      attr_reader :deadline

      def initialize(key, deadline, events, log)
        @key = key
        @deadline = deadline
        @events = events
        @log = log
        @watch_until = Float::INFINITY
        @is_marked = false
        @has_other_work = false # beside the one transaction that has carried the mark
        @has_reported_mark = false # to the latest idempotency_close
        @is_sent = false
        @sqlstates = []
        @hooks = []
        @hooks_state = :waiting # then :due or :dropped
        @state_lock = Mutex.new
        @close_lock = Mutex.new
      end

      def watching? = now < @watch_until
      def outlives_connection? = @key.committed?

      # Whether the key has a mark. Ask after the close, because only then does an EnclosedKey look
      # for the handler's writes.
      def marked? = @is_marked || @key.marked_at_close?

      # Call note_mark when a mark has committed.
      def note_mark
        @state_lock.synchronize do
          note_other_work if @is_marked
          @is_marked = true
        end
        stop_watching
      end

      # Call note_other_work before anything that a crash could spare although it loses the mark.
      # A retry would repeat such work, so the key is then not freed after a lost mark.
      def note_other_work
        @has_other_work = true
      end

      # Call note_sent when the client gets its response before the key is closed. That client will
      # not retry, so a lost mark then has to become an open case.
      def note_sent
        @is_sent = true
      end

      def sent? = @is_sent

      # Marks the key in a transaction of its own. Raises IK008 if a retry has taken it over.
      def mark(lock_timeout: nil)
        note_other_work
        return unless watching?

        @key.mark(lock_timeout)
        note_mark
      rescue StandardError => e
        # The key may have been closed a moment ago, and then this work needs no mark.
        return unless @close_lock.synchronize { watching? }

        note(e)
        raise
      end

      # Remembers the SQLSTATE of a failed statement of the handler, for idempotency_close.
      def note(error)
        failure = Failure.of(error) or return
        add_sqlstate(failure.sqlstate || (LOST_CONNECTION if failure.lost?))
      end

      def noting_errors
        yield
      rescue PG::Error => e
        note(e)
        raise
      end

      def note_missing_connection = add_sqlstate(NO_CONNECTION)

      def temporary_error? = @sqlstates.any?(TEMPORARY)

      # Calls idempotency_close, and returns its reply.
      def close(facts, body)
        facts = facts.merge(sqlstates: @sqlstates) if @sqlstates.any?
        @close_lock.synchronize do
          of_mark = facts_of_mark
          @has_reported_mark = of_mark.any?
          reply = @key.close(facts.merge(of_mark), body)
          watch_again if reply.next == 'watch' && of_mark[:single_commit]
          reply.next == 'watch' ? watch_for(@key.claim.takeover_seconds) : stop_watching
          reply
        end
      end

      # Whether retries get outcome_unknown, given the facts for idempotency_close and its reply.
      def outcome_unknown?(facts, reply)
        return reply.problem_code == 'outcome_unknown' if reply.next == 'watch' && reply.status
        return false unless facts[:status] >= 500 || facts[:status] == 408
        return false if facts[:temporary]

        reply.next == 'send' || facts_of_mark == { marked: true }
      end

      # Whether the key was settled or lost after its mark, given the reply of idempotency_close.
      def lost_key?(reply) = reply.next == 'watch' && @has_reported_mark

      # Call abandon when the key cannot be closed. Late writes still mark it until a retry may take
      # over.
      def abandon
        watch_for(@key.claim.takeover_seconds)
        @log.error(HOOKS_LOST) if hooks?
        drop_hooks
      end

      def hooks? = @hooks.any?

      # Work that goes on after the response can add a hook too, which then runs at once if the
      # other hooks have run.
      def add_hook(hook)
        note_other_work
        is_due = @state_lock.synchronize do
          @hooks << hook if @hooks_state == :waiting
          @hooks_state == :due
        end
        run(hook) if is_due
      end

      def run_hooks = take_hooks(:due).each { |hook| run(hook) }
      def drop_hooks = take_hooks(:dropped)

      def inspect = "#<#{self.class}>"

      private

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

      # Lets the server notice if a crash or a failover has lost the mark, and so the write.
      def facts_of_mark
        return {} unless @is_marked && @key.committed?

        @has_other_work || sent? ? { marked: true } : { marked: true, single_commit: true }
      end

      # The key is free after a lost mark, so a late write has to fail at a mark of its own.
      def watch_again = @state_lock.synchronize { @watch_until = Float::INFINITY }

      def add_sqlstate(sqlstate)
        @state_lock.synchronize { @sqlstates |= [sqlstate].compact }
      end

      def stop_watching = watch_for(-Float::INFINITY)

      def watch_for(seconds)
        @state_lock.synchronize { @watch_until = [@watch_until, now + seconds].min }
      end

      def take_hooks(state)
        @state_lock.synchronize do
          @hooks_state = state
          @hooks.slice!(0..)
        end
      end

      def run(hook)
        hook.call
      rescue StandardError, ScriptError => e
        @log.error("on_commit failed. #{e.class}: #{e.message} (#{e.backtrace&.first})")
        @events.report(:failed, error: e)
      end
    end
  end
end
