# One thread per process that acts when a block has run for too long.
require 'pg_idempotency/base/current'

class PgIdempotency
  # Unlike Timeout, the watchdog raises nothing in the watched thread, and needs no thread per call
  # in any version of Ruby. Its thread ends when it wakes up and has nothing to watch.
  class Watchdog
    Alarm = Struct.new(:due_at, :action, :is_postponed)
    LATE_SECONDS = 1

    def initialize
      @mutex = Mutex.new
      @earlier_alarm = ConditionVariable.new
      @alarms = []
      @thread = nil
      @wakes_at = 0
    end

    # Runs the block. If that takes more than the seconds, calls action in the watchdog's thread,
    # but never after watch has returned. The action must neither wait nor raise.
    def watch(seconds, action)
      alarm = Alarm.new(now + seconds, action)
      locked { add(alarm) }
      yield
    ensure
      locked { @alarms.delete_if { |other| other.equal?(alarm) } }
    end

    private

    def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

    # A timeout of the application must not leave an alarm behind.
    def locked(&block) = Thread.handle_interrupt(Object => :never) { @mutex.synchronize(&block) }

    def add(alarm)
      start unless @thread&.alive?
      @alarms << alarm
      wake_at(alarm.due_at) if alarm.due_at < @wakes_at
    end

    def wake_at(time)
      @wakes_at = time
      @earlier_alarm.signal
    end

    def start
      @alarms.clear # after a fork, they belong to the parent
      @wakes_at = Float::INFINITY
      @thread = Current.with(nil) { Thread.new { run } }
      @thread.name = 'pg_idempotency'
    rescue ThreadError
      nil # the process is exiting, and its last statements still have to run
    end

    # A thread inherits the interrupt mask of its creator, which would delay the process's exit.
    def run
      Thread.handle_interrupt(Object => :immediate) do
        @mutex.synchronize do
          wait_or_ring while @wakes_at
          @thread = nil
        end
      end
    end

    def wait_or_ring
      seconds = @wakes_at - now
      return @earlier_alarm.wait(@mutex, seconds) if seconds.positive?

      postpone_late_alarms
      due, @alarms = @alarms.partition { |alarm| alarm.due_at <= now }
      due.each { |alarm| alarm.action.call }
      @wakes_at = @alarms.map(&:due_at).min
    end

    # After a frozen process resumes, a block needs a moment to see that its wait has long ended.
    def postpone_late_alarms
      @alarms.each do |alarm|
        next if alarm.is_postponed || now < alarm.due_at + LATE_SECONDS

        alarm.due_at = now + LATE_SECONDS
        alarm.is_postponed = true
      end
    end
  end
end
