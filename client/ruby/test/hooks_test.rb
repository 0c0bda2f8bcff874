# The callbacks after_commit of Active Record.
require_relative 'test_helper'

class HooksTest < RequestTest
  def test_a_hook_runs_once_after_the_commit
    seen = []
    hook = -> { seen << items }
    key = new_key
    2.times { post(key: key) { add('a', &hook).update!(name: 'b') } }
    assert_equal [%w[b]], seen
  end

  def test_a_hook_runs_without_a_key
    seen = []
    hook = -> { seen << items }
    post(key: nil) { add('a', &hook) }
    assert_equal [%w[a]], seen
  end

  def test_a_hook_runs_once_for_two_objects_of_one_row
    runs = 0
    hook = -> { runs += 1 }
    post { Item.transaction { Item.find(add('a', &hook).id).update!(name: 'b', hook: hook) } }
    assert_equal 1, runs
  end

  def test_a_hook_runs_after_the_connection_is_back_in_the_pool
    busy = nil
    handler = lambda do |_env|
      Item.create!(name: 'a', hook: -> { busy = Item.connection_pool.stat[:busy] })
      [201, {}, []]
    end
    Item.connection_pool.release_connection
    post(app: PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: true))
    assert_equal 0, busy
  end

  def test_an_error_of_a_hook_is_logged_and_keeps_the_response
    assert_outcome(201, %w[a], post { add('a') { raise IOError, 'the broker is down' } })
    assert_match(%r{POST /items: after_commit failed.*IOError: the broker is down}, log)
  end

  def test_a_database_error_of_a_hook_is_not_taken_for_a_lost_commit
    response = post { add('a') { lose_connection } }
    assert_equal [201, nil], [response.status, response.headers['Idempotent-Replay']]
    assert_includes log, 'after_commit failed'
  end

  def test_later_hooks_run_after_an_error
    response = post do
      add('a') { raise NotImplementedError }
      add('b') { add('c') }
    end
    assert_outcome 201, %w[a b c], response
  end

  def test_a_hook_can_write
    assert_outcome(201, %w[a b], post { add('a') { add('b') } })
  end

  def test_a_hook_can_add_a_hook
    assert_outcome(201, %w[a b c], post { add('a') { add('b') { add('c') } } })
  end

  def test_before_commit_runs_where_the_handler_commits
    seen = nil
    response = post do
      Item.transaction do
        add('a').define_singleton_method(:before_committed!) { Item.create!(name: 'b') }
      end
      seen = Item.order(:name).pluck(:name)
    end
    assert_outcome 201, %w[a b], response
    assert_equal %w[a b], seen
  end

  def test_on_commit_is_dropped_with_its_transaction
    seen = []
    post do
      Item.transaction do
        request.idempotency.on_commit { seen << :dropped }
        raise ActiveRecord::Rollback
      end
      request.idempotency.on_commit { seen << :kept }
    end
    assert_equal [:kept], seen
  end

  def test_on_commit_runs_at_once_without_a_key
    seen = []
    post(key: nil) { request.idempotency.on_commit { seen << :hook } || (seen << :handler) }
    assert_equal %i[hook handler], seen
  end

  { one_transaction: '/items', own_commits: '/own' }.each do |mode, path|
    define_method("test_on_commit_runs_if_a_thread_calls_it_after_the_response_#{mode}") do
      go = Queue.new
      seen = []
      late = nil
      post(path) do
        idempotency = request.idempotency
        late = Thread.new { go.pop && idempotency.on_commit { seen << :late } }
        add('a')
      end
      go << true
      late.join
      assert_equal [:late], seen
    end

    define_method("test_a_block_of_on_commit_can_add_another_#{mode}") do
      seen = []
      post(path) do
        idempotency = request.idempotency
        idempotency.on_commit { idempotency.on_commit { seen << :inner } }
      end
      assert_equal [:inner], seen
    end
  end

  def test_a_page_with_a_hook_is_stored
    post { request.idempotency.on_commit { nil } || render(html: 'Sent') }
    assert_equal 1, stored_keys.size
  end

  def test_a_record_is_new_again_after_an_error_response
    item = nil
    post { (item = add('a')) && head(:conflict) }
    assert_predicate item, :new_record?
  end

  if ActiveRecord.respond_to?(:after_all_transactions_commit) # Rails 7.2
    def test_later_blocks_run_after_an_error
      response = post do
        ActiveRecord.after_all_transactions_commit { raise IOError }
        ActiveRecord.after_all_transactions_commit { add('a') }
      end
      assert_outcome 201, %w[a], response
    end
  end
end
