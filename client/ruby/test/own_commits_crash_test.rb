# Own commits after a crash of PostgreSQL or of the service. The conformance rules have the cases
# that all libraries share.
require_relative 'support/own_commits'

class OwnCommitsCrashTest < OwnCommitsCase
  INSERT = "INSERT INTO items (name) VALUES ('a')".freeze
  # Takes the mark and the handler's write back, as a failover to a standby that lags does.
  LOSE_COMMIT = 'UPDATE idempotency_keys SET response_status = 100; DELETE FROM items'.freeze

  class OwnController < ItemsController
    idempotent principal: -> { 42 }, atomic: false
  end

  class Job < ActiveJob::Base
    def perform = nil
  end

  # A model without an after_commit callback.
  class PlainItem < ActiveRecord::Base
    self.table_name = 'items'
  end

  class SlowAttemptsWithClock < Internal::OwnCommits::SlowAttempts
    attr_writer :now

    def now = @now || 0
  end

  { middleware: Shop, line: OwnController.action(:create) }.each do |place, app|
    define_method("test_the_#{place}_lets_the_retry_run_if_the_only_commit_is_lost") do
      response = losing_commit(app: app) { sql(INSERT) && (headers['Location'] = '/items/1') }
      assert_equal [409, 'request_in_progress', nil],
                   [response.status, code_of(response), response['Location']]
      assert_equal :ran, retried(app: app)
    end

    define_method("test_the_#{place}_logs_an_unknown_outcome_after_a_lost_commit") do
      response = losing_commit(app: app) { sql(INSERT) && request.idempotency.mark_effect }
      assert_equal 'outcome_unknown', code_of(response)
      assert_match(/had committed.*lost.*\n.*unknown outcome.*\n.*409 outcome_unknown/, log)
    end
  end

  def test_a_lost_transaction_of_a_model_lets_the_retry_run
    losing_commit { PlainItem.transaction { PlainItem.create!([{ name: 'a' }, { name: 'b' }]) } }
    assert_equal :ran, retried
  end

  {
    a_read: proc { sql('SELECT 2') },
    a_statement_of_another_thread: proc do
      Thread.new { Item.connection_pool.with_connection { sql('SELECT 2') } }.join
    end,
    a_statement_whose_result_is_not_read: proc { raw.send_query('SELECT 2') || raw.get_result },
    a_job: proc { Job.perform_later },
    a_request_of_the_handler: proc do
      app = PgIdempotency.new(->(_) { [201, {}, []] }, principal: ->(_) { 7 }, atomic: false)
      Rack::MockRequest.new(app).post('/', 'HTTP_IDEMPOTENCY_KEY' => Internal::Keys.random)
    end
  }.each do |name, work|
    define_method("test_#{name}_after_a_lost_commit_makes_the_outcome_unknown") do
      response = losing_commit { sql(INSERT) && instance_exec(&work) }
      assert_equal ['outcome_unknown', :outcome_unknown], [code_of(response), retried]
    end
  end

  def test_a_callback_after_a_lost_commit_makes_the_outcome_unknown
    assert_equal 'outcome_unknown', code_of(losing_commit { add('a') { nil } })
  end

  def test_a_lost_commit_drops_the_hooks_and_is_reported_as_a_refusal
    events = []
    app = routes_with(atomic: false, on_event: ->(event) { events << [event.kind, event.status] })
    losing_commit(app: app) { sql(INSERT) && request.idempotency.on_commit { events << :hook } }
    assert_equal [[:started, nil], [:refused, 409], [:failed, 409]], events
  end

  def test_late_work_cannot_write_once_a_lost_commit_has_freed_the_key
    go = Queue.new
    late = nil
    losing_commit do
      sql(INSERT)
      late = Thread.new do
        go.pop
        Item.connection_pool.with_connection { ignoring { add('late') } }
      end
    end
    go << true
    late.join
    assert_empty items
  end

  def test_a_close_in_the_background_finds_the_lost_commit
    with_proxy do |proxy|
      assert_equal 201, losing_commit { sql(INSERT) && proxy.go_down }.status
      proxy.come_back
      background.wait
      Item.connection_pool.disconnect!
      assert_equal :outcome_unknown, retried
      assert_match(/had committed.*lost/, log)
    end
  end

  def test_a_stream_that_has_left_before_the_loss_is_known_becomes_an_open_case
    response = losing_commit do
      sql(INSERT)
      headers['Content-Type'] = 'text/event-stream'
      self.response_body = %w[a b].each
    end
    assert_equal ['ab', :outcome_unknown], [response.body, retried]
  end

  # The test would last an hour if the retry waited.
  def test_a_retry_does_not_wait_for_an_attempt_that_began_before_this_process
    loaded_at = Internal::OwnCommits::Claims::LOADED_AT
    seconds = Process.clock_gettime(Process::CLOCK_MONOTONIC) - loaded_at + 1
    send_retry = lambda do
      OBSERVER.exec("UPDATE idempotency_keys SET created_at = now() - interval '#{seconds} s'")
      in_thread { own }.value
    end
    response = nil
    with_database(variables: { lock_timeout: '1h', 'idempotency.takeover_after': '1h' }) do
      own { response = Internal::Current.with(nil, &send_retry) }
    end
    assert_equal %w[request_in_progress 1], [code_of(response), response['Retry-After']]
    assert_match(/began before this process/, log)
  end

  def test_one_retry_at_a_time_waits_for_a_slow_attempt_of_another_process
    attempts = SlowAttemptsWithClock.new
    attempts.now = 30
    refute attempts.try_wait(31)
    assert attempts.try_wait(15)
    refute Thread.new { attempts.try_wait(15) }.value
    attempts.end_wait(in_vain: false)
    assert Thread.new { attempts.try_wait(15) }.value
  end

  def test_a_wait_in_vain_is_not_repeated_for_earlier_attempts
    attempts = SlowAttemptsWithClock.new
    attempts.now = 30
    assert attempts.try_wait(15)
    attempts.now = 45
    attempts.end_wait(in_vain: true)
    refute attempts.try_wait(16)
    assert attempts.try_wait(14)
  end

  private

  # Sends a request whose commit is lost when the block has run.
  def losing_commit(**request, &handler)
    own(**request) do
      instance_exec(&handler)
      Internal::Current.with(nil) { OBSERVER.exec(LOSE_COMMIT) }
    end
  end
end
