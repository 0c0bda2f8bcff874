# Deadlocks, timeouts, lost connections and migrations while a handler runs.
require_relative 'test_helper'

class TemporaryErrorsTest < RequestTest
  def test_a_handler_that_retries_a_deadlock_writes_once
    key = new_key
    runs = 0
    responses = Array.new(2) do
      post(key: key) do
        Item.transaction do
          add("run #{runs += 1}")
          fail_with('deadlock_detected') if runs == 1
        end
      rescue ActiveRecord::Deadlocked
        retry
      end
    end
    # Rails 6.1 throws its connection away after a deadlock, so there the first request gets a 503.
    assert_equal [201, ['run 2']], [responses.last.status, items]
  end

  {
    goes_on: -> {},
    reconnects: -> { Item.connection.reconnect! },
    verifies: -> { Item.connection.verify! },
    disconnects: -> { Item.connection_pool.disconnect! },
    takes_another_connection: -> { Item.connection_pool.release_connection }
  }.each do |name, remedy|
    define_method("test_a_handler_that_#{name}_after_a_lost_connection_stays_in_its_key") do
      response = post do
        ignoring { lose_connection }
        remedy.call
        add('a')
      end
      assert_outcome 503, [], response
    end
  end

  def test_a_handler_that_retries_a_transaction_after_a_lost_connection_stays_in_its_key
    runs = 0
    response = post do
      Item.transaction do
        lose_connection if (runs += 1) == 1
        add('a')
      end
    rescue StandardError
      retry
    end
    assert_outcome 503, [], response
  end

  def test_a_final_status_after_a_lock_timeout_in_the_driver_is_not_stored
    response = post do
      raw.exec('DO $$ BEGIN RAISE lock_not_available; END $$')
    rescue PG::LockNotAvailable
      head :conflict
    end
    assert_equal [503, []], [response.status, stored_keys]
  end

  def test_the_retry_succeeds_after_a_column_is_added
    with_stale_statement do
      assert_equal [503, 201], Array.new(2) { post { Item.find_by(name: 'a') }.status }
    end
  end

  def test_the_retry_succeeds_if_the_handler_catches_the_error_of_an_added_column
    with_stale_statement do
      responses = Array.new(2) { post { ignoring { Item.find_by(name: 'a') || add('a') } } }
      assert_equal [[503, 201], %w[a]], [responses.map(&:status), items]
    end
  end

  {
    a_deadlock: proc { Item.transaction { fail_with('deadlock_detected') } },
    a_conflict_that_rescue_from_hides: proc do
      fail_with('serialization_failure')
    rescue ActiveRecord::SerializationFailure
      raise ItemsController::SoldOut
    end
  }.each do |name, accident|
    define_method("test_the_handler_runs_once_despite_#{name}") do
      runs = 0
      response = post do
        runs += 1
        add('a')
        instance_exec(&accident)
      end
      assert_outcome 503, [], response
      assert_equal [1, '1'], [runs, response['Retry-After']]
    end
  end

  def test_the_log_has_the_error_of_the_handler
    assert_equal 503, post { fail_with('deadlock_detected') }.status
    assert_match(/runs once per request.*deadlock_detected/, log)
  end

  private

  def with_stale_statement
    post { Item.find_by(name: 'a') }
    OBSERVER.exec('ALTER TABLE items ADD COLUMN more integer')
    yield
  ensure
    OBSERVER.exec('ALTER TABLE items DROP COLUMN more')
    Item.connection_pool.disconnect!
    Item.reset_column_information
  end
end
