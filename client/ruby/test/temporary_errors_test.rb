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
    assert_equal [[201, 201], ['run 2']], [responses.map(&:status), items]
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
        ignoring { lose_connection } if first_attempt?
        remedy.call if first_attempt?
        add("attempt #{request.idempotency.attempt}")
      end
      assert_outcome 201, ['attempt 2'], response
    end
  end

  def test_a_handler_that_retries_a_transaction_after_a_lost_connection_stays_in_its_key
    runs = 0
    response = post do
      Item.transaction do
        lose_connection if (runs += 1) == 1
        add("attempt #{request.idempotency.attempt}")
      end
    rescue StandardError
      retry
    end
    assert_outcome 201, ['attempt 2'], response
  end

  def test_a_final_status_after_a_lock_timeout_in_the_driver_is_not_stored
    response = post do
      raw.exec('DO $$ BEGIN RAISE lock_not_available; END $$')
    rescue PG::LockNotAvailable
      head :conflict
    end
    assert_equal [503, []], [response.status, stored_keys]
  end

  def test_requests_recover_after_a_column_is_added
    with_stale_statement do
      assert_equal [201, 201], Array.new(2) { post { Item.find_by(name: 'a') }.status }
    end
  end

  def test_a_handler_that_catches_the_error_of_an_added_column_runs_again
    with_stale_statement do
      response = post { ignoring { Item.find_by(name: 'a') || add('a') } }
      assert_outcome 201, %w[a], response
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
    define_method("test_the_handler_runs_again_after_#{name}") do
      runs = 0
      response = post do
        runs += 1
        add('a')
        instance_exec(&accident) if first_attempt?
      end
      assert_outcome 201, %w[a], response
      assert_equal 2, runs
    end
  end

  def test_each_attempt_gets_the_same_key_for_another_service
    keys = []
    post do
      keys << request.idempotency.key('charge')
      fail_with('serialization_failure') if first_attempt?
    end
    assert_equal [2, 1], [keys.size, keys.uniq.size]
  end

  def test_the_log_has_the_error_of_the_last_attempt
    assert_equal 503, post { fail_with('deadlock_detected') }.status
    assert_match(/All 4 attempts have failed.*deadlock_detected/, log)
  end

  def test_a_changed_table_is_not_an_error
    order = ->(name) { post { add(name) && Item.where(name: 'x').to_a } }
    %w[a b].each(&order)
    Item.connection.execute('ALTER TABLE items ADD COLUMN added integer')
    assert_outcome 201, %w[a b c], order.call('c')
  ensure
    OBSERVER.exec('ALTER TABLE items DROP COLUMN IF EXISTS added')
    Item.connection_pool.disconnect!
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
