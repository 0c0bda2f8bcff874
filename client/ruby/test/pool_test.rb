# Requests share the five connections of the default pool.
require_relative 'test_helper'

class PoolTest < RequestTest
  def test_a_burst_with_keys_succeeds
    assert_burst_succeeds { new_key }
  end

  def test_a_burst_without_keys_succeeds
    assert_burst_succeeds { nil }
  end

  def test_a_handler_that_releases_its_connection_keeps_it_from_other_requests
    other = -> { post(key: nil) { add('other') } }
    response = post do
      add('a')
      Item.connection_pool.release_connection
      Thread.new(&other).join
      add('b')
      head :conflict
    end
    assert_outcome 409, %w[other], response
  end

  private

  def assert_burst_succeeds
    requests = Array.new(80) do |number|
      Thread.new do
        post(key: yield, user: "burst #{number}") { add("a#{number}") { add("b#{number}") } }
      end
    end
    assert_equal [[201], 160], [requests.map { |thread| thread.value.status }.uniq, items.size], log
  end
end
