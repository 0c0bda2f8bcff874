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

  def test_a_final_status_after_a_statement_timeout_is_not_stored
    key = new_key
    refusal = post(key: key) do
      add('a')
      sql("SET LOCAL statement_timeout = '100ms'; SELECT pg_sleep(600)")
    rescue ActiveRecord::QueryCanceled
      head :conflict
    end
    assert_outcome 409, [], refusal
    assert_outcome 201, %w[b], post(key: key) { add('b') }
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
