# PgIdempotency.current, for code without the request at hand.
require_relative 'test_helper'

class CurrentTest < RequestTest
  class OrdersController < ItemsController
    idempotent principal: -> { 'ada' }, atomic: true
  end

  { one_transaction: ['/items', true], own_commits: ['/own', true],
    no_key: ['/items', false] }.each do |name, (path, has_key)|
    define_method("test_it_is_the_object_of_the_request_with_#{name}") do
      response = post(path, key: (new_key if has_key)) do
        found = [PgIdempotency.current, Thread.new { PgIdempotency.current }.value]
        render plain: found.all? { |context| context.equal?(request.idempotency) }
      end
      assert_equal ['true', nil], [response.body, PgIdempotency.current]
    end
  end

  def test_it_is_the_object_of_a_controller
    [new_key, nil].each do |key|
      assert_equal('true', post(key: key, app: OrdersController.action(:create)) do
        render plain: PgIdempotency.current.equal?(request.idempotency)
      end.body)
    end
  end

  def test_it_works_in_a_thread_that_cannot_change_its_group
    thread = Thread.new do
      ThreadGroup.new.add(Thread.current).enclose
      post(key: nil) { render plain: PgIdempotency.current.attempt }.body
    end
    assert_equal '0', thread.value
  end
end
