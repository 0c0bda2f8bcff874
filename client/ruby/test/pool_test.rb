# Requests share the five connections of the default pool.
require_relative 'test_helper'

class PoolTest < RequestTest
  class ImpatientRecord < ActiveRecord::Base
    self.abstract_class = true
  end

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

  def test_a_copy_waits_without_the_connection_that_principal_took
    may_respond = Queue.new
    handler = ->(_env) { may_respond.pop && [201, {}, ['{}']] }
    app = PgIdempotency.new(handler, principal: ->(_env) { Item.count + 42 }, atomic: true)
    key = new_key
    first = Thread.new { post(app: app, key: key) }
    Thread.pass until may_respond.num_waiting == 1
    copy = Thread.new { post(app: app, key: key) }
    Thread.pass until copy.backtrace.join.include?('wait_for')
    busy = Item.connection_pool.stat[:busy]
    may_respond.push(true)
    assert_equal [1, 201, 'true'], [busy, first.value.status, copy.value['Idempotent-Replay']]
  end

  def test_a_retry_that_waits_in_the_process_follows_the_settings_of_the_server
    options = '-c lock_timeout=200ms -c idempotency.wait_timeout=1h -c ' \
              'idempotency.error_url=https://shop.test/{code}'
    ImpatientRecord.establish_connection(adapter: 'postgresql', database: 'shop', options: options)
    may_respond = Queue.new
    handler = ->(_env) { may_respond.pop && [201, {}, ['{}']] }
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: true,
                                     connection_class: ImpatientRecord)
    key = new_key
    first = Thread.new { post(app: app, key: key) }
    Thread.pass until may_respond.num_waiting == 1
    retried = Thread.new { post(app: app, key: key) }.join(30)&.value
    may_respond.push(true)
    assert_equal [201, 409], [first.value.status, retried&.status]
    assert_equal 'https://shop.test/request_in_progress', JSON.parse(retried.body)['type']
  ensure
    ImpatientRecord.remove_connection
  end

  def test_a_connection_that_an_earlier_middleware_took_stays_with_the_request
    connection = Item.connection
    post(app: rack_app)
    assert_same connection, Item.connection_pool.active_connection?
  end

  def test_a_request_without_a_key_runs_no_statement
    Item.connection_pool.disconnect!
    post(key: nil, app: rack_app)
    assert_empty Item.connection_pool.connections
  end

  private

  def assert_burst_succeeds
    count = Size.of(25, full: 80)
    requests = Array.new(count) do |number|
      Thread.new do
        post(key: yield, user: "burst #{number}") { add("a#{number}") { add("b#{number}") } }
      end
    end
    assert_equal [[201], 2 * count],
                 [requests.map { |thread| thread.value.status }.uniq, items.size], log
  end
end
