# A time limit ends the session of a handler, which looks like any other lost connection.
require_relative 'test_helper'
require_relative 'support/proxy_control'

class TimeLimitsTest < RequestTest
  LIMITS =
    /idempotency.idle_timeout.*idle_in_transaction_session_timeout.*transaction_timeout.*pooler/

  def test_an_idle_limit_is_named_in_the_log
    # Each new connection has the limit, so the handler never waits on one without it.
    ENV['PGOPTIONS'] = '-c idle_in_transaction_session_timeout=2s'
    Item.connection_pool.disconnect!
    runs = 0
    response = post do
      add("run #{runs += 1}")
      raw.socket_io.wait_readable # the server says that it ends the session
      sql('SELECT 1')
    end
    assert_equal [503, 1, []], [response.status, runs, items]
    assert_match(%r{POST /items lost its connection.*#{LIMITS}.* atomic: false}, log)
  ensure
    ENV.delete('PGOPTIONS')
    Item.connection_pool.disconnect!
  end

  def test_the_sqlstate_of_a_time_limit_is_named_in_the_log
    runs = 0
    response = post { (runs += 1) && fail_with("SQLSTATE '25P04'") }
    assert_equal [503, 1], [response.status, runs]
    assert_match(LIMITS, log)
  end

  def test_the_log_suggests_to_wait_between_steps
    runs = 0
    response = post('/payments') { step('wait') { (runs += 1) && lose_connection } }
    assert_equal [503, 1], [response.status, runs]
    assert_match(/#{LIMITS}.* between its steps/, log)
  end

  def test_a_loss_before_the_handler_has_begun_is_tried_again
    with_proxy do |proxy|
      proxy.once('idempotency_open(', :lose_request)
      assert_outcome(201, %w[a], post { add('a') })
      assert proxy.come_back
    end
  end

  def test_a_loss_while_the_response_of_steps_is_stored_is_tried_again
    with_proxy do |proxy|
      response = post('/payments') do
        step('add') { add('a') }
        proxy.once('idempotency_close(', :lose_request)
      end
      assert_outcome 201, %w[a], response
      assert proxy.come_back
    end
  end

  def test_a_handler_whose_commit_has_succeeded_gets_its_response
    assert_equal [201, 1, %w[a]], after_commit_meets(:lose_reply)
  end

  def test_a_handler_whose_commit_has_failed_is_not_repeated
    assert_equal [503, 1, []], after_commit_meets(:lose_request)
    assert_match(LIMITS, log)
  end

  private

  # Returns the status, the number of runs, and the items.
  def after_commit_meets(fate)
    with_proxy do |proxy|
      runs = 0
      response = post { (runs += 1) && add('a') && proxy.once("COMMIT\0", fate) }
      assert proxy.come_back
      [response.status, runs, items]
    end
  end

  def with_proxy
    ProxyControl.open do |proxy, folder|
      ActiveRecord::Base.establish_connection(adapter: 'postgresql', database: 'shop', host: folder)
      yield proxy
    ensure
      ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
    end
  end
end
