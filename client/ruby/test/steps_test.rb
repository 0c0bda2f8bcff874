# Controllers in steps. The conformance program tests the rules that all libraries share.
require_relative 'test_helper'

class StepsTest < RequestTest
  module Example
    class Payment < ActiveRecord::Base
    end

    # Its first reply is lost.
    module Provider
      KEYS = [] # rubocop:disable Style/MutableConstant

      def self.charge(_amount, idempotency_key:)
        KEYS << idempotency_key
        KEYS.one? ? raise(IOError) : "charge #{KEYS.uniq.size}"
      end
    end
  end

  def test_a_retry_gets_the_same_value_of_a_step
    key = new_key
    values = []
    2.times do
      pay(key: key) do
        values << step(:reserve) { { item: add('a').slice(:name), text: "\0", none: nil } }
        values << step(:nothing) { nil }
        raise 'the bank is down'
      end
    end
    assert_equal [{ 'item' => { 'name' => 'a' }, 'text' => "\0", 'none' => nil }, nil] * 2, values
  end

  def test_no_connection_is_held_between_steps
    busy = nil
    pay do
      Item.count
      step('reserve') { add('a') }
      busy = Item.connection_pool.stat[:busy]
    end
    assert_equal 0, busy
  end

  def test_a_request_without_a_key_is_refused
    assert_outcome 400, [], pay(key: nil) { add('a') }
  end

  def test_a_key_without_a_user_is_refused
    assert_outcome 401, [], pay(user: nil) { add('a') }
  end

  def test_a_request_without_a_user_and_a_key_is_an_error
    assert_outcome 500, [], pay(user: nil, key: nil) { add('a') }
    assert_includes log, 'POST /payments runs in steps, but principal returned nil'
  end

  def test_a_step_needs_in_steps
    assert_outcome(500, [], post { request.idempotency.step('reserve') { add('a') } })
    assert_includes log, 'step needs in_steps'
  end

  {
    a_write: proc { sql("SELECT 1; INSERT INTO items (name) VALUES ('a'); SELECT 1") },
    a_hook: proc { request.idempotency.on_commit { nil } },
    a_setting: proc { sql("SET app.tenant = 'north'") }
  }.each do |name, work|
    define_method("test_#{name}_before_the_first_step_fails_the_request") do
      response = pay do
        instance_exec(&work)
        ignoring(Exception) { step('reserve') { add('b') } }
      end
      assert_outcome 500, [], response
      assert_includes log, 'before its first step'
    end
  end

  {
    the_first_step_in_a_transaction: [[], proc { Item.transaction { step('b') { add('b') } } }],
    a_later_step_in_a_transaction: [%w[a], proc { Item.transaction { step('b') { add('b') } } }],
    a_step_in_a_step: [[], proc { step('b') { step('c') { add('c') } } }],
    a_step_in_a_thread: [[], proc { Thread.new { ignoring(Exception) { step('b') { 1 } } }.join }]
  }.each do |name, (earlier, work)|
    define_method("test_#{name}_fails_the_request") do
      response = pay do
        earlier.each { |item| step(item) { add(item) } }
        instance_exec(&work)
      end
      assert_outcome 500, earlier, response
      assert_includes log, 'POST /payments began a step in'
    end
  end

  def test_a_final_error_after_a_step_that_found_the_database_busy_is_not_stored
    response = pay do
      ignoring(Exception) { step('reserve') { fail_with('query_canceled') } }
      head :conflict
    end
    assert_equal [503, []], [response.status, stored_keys]
  end

  def test_a_handler_can_rescue_the_error_of_a_step
    response = pay do
      ignoring { step('first choice') { 2.times { add('a') } } }
      step('second choice') { add('b') }
    end
    assert_outcome 201, %w[b], response
  end

  def test_steps_can_be_inside_the_transaction_of_a_test
    Item.connection.begin_transaction(joinable: false)
    Item.create!(name: 'fixture')
    hooks = []
    response = pay { Item.count && step('reserve') { add('a') { hooks << :ran } } }
    assert_equal [201, 2, [:ran]], [response.status, Item.count, hooks]
    Item.connection.rollback_transaction
    assert_empty items
  ensure
    Item.connection_pool.disconnect!
  end

  def test_the_controller_of_the_example_charges_once
    key = new_key
    responses = with_example do |app|
      env = { 'CONTENT_TYPE' => 'application/json', input: '{"amount": 5}' }
      assert_raises(IOError) { post(app: app, key: key, env: env) }
      Array.new(2) { post(app: app, key: key, env: env) }
    end
    assert_equal [201, 201], responses.map(&:status)
    assert_equal ['(5,"charge 1")'], observe('SELECT (amount, charge) FROM payments')
    assert_equal [observe('SELECT id FROM payments').first] * 2, Example::Provider::KEYS
  end

  private

  def with_example
    OBSERVER.exec('CREATE TABLE payments (id uuid PRIMARY KEY, amount integer, charge text)')
    Example.module_eval(File.read('client/examples/payments_controller.rb'))
    action = Example::PaymentsController.action(:create)
    yield PgIdempotency.new(action, principal: ->(_env) { 42 }, atomic: true)
  end

  def pay(**options, &handler) = post('/payments', **options, &handler)
end
