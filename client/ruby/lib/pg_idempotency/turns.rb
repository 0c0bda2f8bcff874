# Lets copies of a request wait in this process, where they need no connection.
class PgIdempotency
  class Turns
    # With 0 seconds there is no limit, as for lock_timeout.
    def initialize(seconds)
      @seconds = seconds.positive? ? seconds : nil
      @mutex = Mutex.new
      @running = {} # for each name, the condition that its copies wait for
    end

    # Runs the block when no other one with this name runs. Returns nil if that takes too long.
    def take(name)
      condition = ConditionVariable.new
      yield if @mutex.synchronize { wait_for(name) && (@running[name] = condition) }
    ensure
      @mutex.synchronize { @running.delete(name).broadcast if @running[name].equal?(condition) }
    end

    private

    def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

    def wait_for(name)
      deadline = @seconds && (now + @seconds)
      while @running.key?(name)
        seconds_left = deadline && (deadline - now)
        return false if seconds_left&.negative?

        @running[name].wait(@mutex, seconds_left)
      end
      true
    end
  end
end
