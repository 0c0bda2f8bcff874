# Repeats a database call in a background thread for as long as a minute, while PostgreSQL is
# unavailable, so that the response need not wait.
require 'concurrent'
require 'pg_idempotency/base/current'
require 'pg_idempotency/store/retry'

class PgIdempotency
  class OwnCommits
    module Background
      SECONDS = 60
      FIRST_PAUSE_SECONDS = 0.05
      LONGEST_PAUSE_SECONDS = 2
      THREADS = Concurrent::Set.new

      class << self
        # Repeats the block in a thread until it succeeds. If we give up, on_failure gets the last
        # error. With the Deadline of the block's statements, a slow server restarts the minute.
        def keep_trying(on_failure:, deadline: nil, &call)
          wait_at_exit
          THREADS.delete_if { |thread| !thread.alive? }
          THREADS << Current.with(nil) { Thread.new { repeat(on_failure, deadline, &call) } }
        end

        def wait = THREADS.to_a.each(&:join)

        private

        def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

        # At shutdown the HTTP server waits for running requests, but it does not know these
        # threads.
        def wait_at_exit = @wait_at_exit ||= at_exit { wait }

        def repeat(on_failure, deadline)
          ends_at = now + SECONDS
          pause = FIRST_PAUSE_SECONDS
          begin
            sleep(pause)
            misses = deadline&.misses
            yield
          rescue StandardError => e
            pause = [pause * 2, LONGEST_PAUSE_SECONDS].min
            is_slow = deadline && (deadline.misses > misses || Failure.of(e)&.busy?)
            ends_at = now + SECONDS if is_slow
            retry if now < ends_at && (Retry.unavailable?(e) || Retry.new.temporary?(e))
            on_failure.call(e)
          end
        end
      end
    end
  end
end
