# A queue for requests with the same key, so that a concurrent retry waits in this process and needs
# no database connection meanwhile.
class PgIdempotency
  class Turns
    # Raised if an earlier request with the same name is still running when the wait ends.
    class TimedOut < StandardError; end

    # seconds limits the wait. 0 means no limit, as for lock_timeout.
    def initialize(seconds)
      @seconds = seconds.positive? ? seconds : nil
      @mutex = Mutex.new
      @running = {} # for each name, the condition that its retries wait for
    end

    # Runs the block once no other block with this name runs. Raises TimedOut if the wait is too
    # long.
    def take(name)
      condition = ConditionVariable.new
      @mutex.synchronize do
        wait_for(name)
        @running[name] = condition
      end
      yield
    ensure
      @mutex.synchronize { @running.delete(name).broadcast if @running[name].equal?(condition) }
    end

    # The longest wait for a key, in seconds.
    def longest_wait = @seconds || Float::INFINITY

    # The monotonic time at which a retry that begins to wait now gives up, or nil without a limit.
    def deadline = @seconds && (now + @seconds)

    private

    def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

    def wait_for(name)
      limit = deadline
      while @running.key?(name)
        seconds_left = limit && (limit - now)
        raise TimedOut if seconds_left&.negative?

        @running[name].wait(@mutex, seconds_left)
      end
    end
  end
end
