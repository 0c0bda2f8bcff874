# The thread that enforces the deadlines.
require_relative 'test_helper'

class WatchdogTest < Minitest::Test
  def setup
    @watchdog = Internal::Watchdog.new
  end

  def test_a_short_alarm_rings_during_a_long_one_and_all_share_a_thread
    @watchdog.watch(3600, -> {}) { assert_same ringing_thread, ringing_thread }
  end

  def test_the_thread_ends_without_work_and_starts_again
    refute_same ringing_thread.join, ringing_thread
  end

  def test_an_alarm_does_not_ring_after_its_block
    rings = []
    catch(:out) { @watchdog.watch(0.05, -> { rings << true }) { throw :out } }
    rings.clear
    ringing_thread.join
    assert_empty rings
  end

  def test_a_forked_process_gets_its_own_thread
    child = @watchdog.watch(3600, -> {}) { fork { exit!(!ringing_thread.join(60).nil?) } }
    assert_predicate Process.wait2(child).last, :success?
  end

  def test_a_block_may_finish_after_the_process_was_frozen
    child = fork do
      @watchdog.watch(1, -> { exit!(false) }) { Process.kill(:STOP, Process.pid) && sleep(0.05) }
      exit!(true)
    end
    Process.wait(child, Process::WUNTRACED)
    sleep(2.5)
    Process.kill(:CONT, child)
    assert_predicate Process.wait2(child).last, :success?
  end

  private

  def ringing_thread
    threads = Queue.new
    @watchdog.watch(0.01, -> { threads << Thread.current }) { threads.pop }
  end
end
