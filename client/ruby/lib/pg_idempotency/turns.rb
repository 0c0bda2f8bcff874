# Lets concurrent retries wait in this process, where they need no connection.
class PgIdempotency
  class Turns
    # An earlier request with the same name is still running.
    class TimedOut < StandardError; end

    # With 0 seconds there is no limit, as for lock_timeout.
    def initialize(seconds)
      @seconds = seconds.positive? ? seconds : nil
      @mutex = Mutex.new
      @running = {} # for each name, the condition that its retries wait for
    end

    # Runs the block when no other one with this name runs. Raises TimedOut if that takes too long.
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

    # The monotonic time at which a retry that begins to wait now gives up. It can be nil.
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
