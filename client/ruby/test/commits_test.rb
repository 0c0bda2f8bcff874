# The things that end where the handler commits, although that only releases a savepoint.
require_relative 'test_helper'

class CommitsTest < RequestTest
  ORPHAN = "INSERT INTO children VALUES ('nobody')".freeze

  {
    set_local: ["SET LOCAL app.flag = 'on'", 'app.flag'],
    a_quoted_name: [%(/* why */ SET LOCAL "app.flag" TO 'on'), 'app.flag'],
    set_config: ["SELECT set_config('app.flag', 'on', true)", 'app.flag'],
    a_role: ['SET LOCAL ROLE pg_database_owner', 'role'],
    a_search_path: ['SET LOCAL search_path = pg_catalog', 'search_path'],
    a_time_zone: ["SET LOCAL TIME ZONE 'Asia/Tokyo'", 'timezone']
  }.each do |name, (statement, setting)|
    define_method("test_a_local_setting_with_#{name}_ends_with_its_transaction") do
      before = inside = after = nil
      post do
        look = -> { sql("SELECT current_setting('#{setting}', true)").getvalue(0, 0).to_s }
        before = look.call
        inside = Item.transaction { sql(statement) && look.call }
        after = look.call
      end
      refute_equal before, inside
      assert_equal before, after
    end

    define_method(
      "test_a_local_setting_with_#{name}_outside_of_a_transaction_lasts_for_the_request"
    ) do
      look = lambda do
        Item.connection.execute("SELECT current_setting('#{setting}', true)").getvalue(0, 0).to_s
      end
      before = look.call
      seen = []
      response = post do
        sql(statement) && (seen << look.call)
        Item.transaction { sql("SET LOCAL #{setting} TO DEFAULT") } && (seen << look.call)
        ignoring { Item.transaction { sql('SELECT 1 / 0') } } || (seen << look.call)
        ignoring { sql('SELECT 1 / 0') } || (seen << look.call)
      end
      assert_equal [201, 1, 1], [response.status, stored_keys.size, seen.uniq.size], log
      refute_equal before, seen.first
      assert_equal before, look.call
    end
  end

  {
    "SET LOCAL app.flag = 'on'; SET LOCAL app.other = 'on';" => 'on',
    "SELECT set_config('app.other', 'a', true) AS a, pg_catalog.set_config('app.flag', " \
    "lower('ON'), true)" => 'on',
    "SELECT set_config('app.flag', flag, true) FROM (VALUES ('on')) AS users (flag)" => 'on',
    "SET LOCAL app.flag = 'on'; UPDATE items SET name = 'a'" => '',
    "SELECT set_config('app.flag', 'on', true), count(*) FROM items" => '',
    "UPDATE items SET name = 'a' RETURNING 1; SELECT set_config('app.flag', 'on', true)" => ''
  }.each_with_index do |(text, value), number|
    define_method("test_a_local_setting_lasts_only_if_its_statement_does_nothing_else_#{number}") do
      assert_equal(
        "flag:#{value}",
        post { sql(text) && render(plain: "flag:#{sql('SHOW app.flag').getvalue(0, 0)}") }.body
      )
    end
  end

  def test_a_setting_of_the_request_does_not_reach_the_close
    response = post do
      add('a') && sql('SET LOCAL SESSION AUTHORIZATION pg_monitor') &&
        render(plain: sql('SELECT session_user').getvalue(0, 0))
    end
    assert_outcome 200, %w[a], response
    assert_equal 'pg_monitor', response.body
  end

  def test_a_statement_timeout_of_the_request_stops_a_later_statement
    assert_outcome(
      503, [], post { sql("SET LOCAL statement_timeout = '200ms'") && sql('SELECT pg_sleep(5)') }
    )
  end

  def test_a_local_setting_before_the_first_step_is_not_dropped_in_silence
    assert_outcome(
      500, [], post('/payments') { sql("SET LOCAL app.flag = 'on'") && step('add') { add('a') } }
    )
    assert_includes log, 'before its first step'
  end

  def test_a_local_setting_of_a_statement_that_was_prepared_earlier_ends_too
    text = "SELECT set_config('app.flag', $1, true)"
    Item.connection.exec_query(text, 'SQL', ['on'], prepare: true)
    response = post do
      Item.transaction { Item.connection.exec_query(text, 'SQL', ['on'], prepare: true) }
      render plain: "flag:#{sql('SHOW app.flag').getvalue(0, 0)}"
    end
    assert_equal 'flag:', response.body
  end

  def test_a_setting_for_the_session_stays
    response = post do
      Item.transaction { sql("SET LOCAL app.flag = 'a'") && sql("SET app.flag = 'b'") }
      render plain: sql('SHOW app.flag').getvalue(0, 0)
    end
    assert_equal 'b', response.body
  ensure
    Item.connection_pool.disconnect!
  end

  def test_a_role_that_cannot_store_keys_does_not_fail_the_request
    response = post { add('a') && sql('DO $$ BEGIN SET LOCAL ROLE pg_monitor; END $$') }
    assert_outcome 201, %w[a], response
  end

  def test_a_deferred_constraint_can_be_rescued
    with_deferred_constraint do
      response = post do
        Item.transaction { add('a') && sql(ORPHAN) }
      rescue ActiveRecord::InvalidForeignKey
        add('b')
      end
      assert_outcome 201, %w[b], response
    end
  end

  def test_a_deferred_constraint_in_a_statement_whose_result_is_not_read_fails_the_request
    with_deferred_constraint do
      assert_outcome(500, [], post { raw.send_query(ORPHAN) || ignoring { add('nobody') } })
      assert_includes log, 'POST /items broke a deferred constraint'
    end
  end

  def test_the_log_warns_once_if_the_commits_overflow_the_cache_of_subtransactions
    writing = lambda do |count|
      post do
        count.times do |number|
          Item.count && (number.even? ? add(nil) : sql('INSERT INTO items DEFAULT VALUES'))
        end
      end
    end
    assert_equal [201, ''], [writing.call(62).status, log]
    assert_equal [201, 201], Array.new(2) { writing.call(63).status }
    assert_equal 1, log.scan(%r{POST /items committed more than 62 .*atomic: false}).size, log
  end

  def test_the_isolation_level_of_the_request_can_be_named
    assert_outcome(201, %w[a], post { Item.transaction(isolation: :read_committed) { add('a') } })
  end

  def test_a_weaker_isolation_level_can_be_named
    Item.connection.execute("SET default_transaction_isolation = 'repeatable read'")
    response = post do
      Item.transaction(isolation: :read_committed) { add('a') }
      Item.transaction { sql('SET TRANSACTION ISOLATION LEVEL READ COMMITTED') && add('b') }
      Item.transaction do
        sql('set transaction isolation level read uncommitted, read write') && add('c')
      end
      render plain: sql("SELECT 'é; SET TRANSACTION ISOLATION LEVEL READ COMMITTED'").getvalue(0, 0)
    end
    assert_outcome 200, %w[a b c], response
    assert_equal 'é; SET TRANSACTION ISOLATION LEVEL READ COMMITTED'.b, response.body.b
  ensure
    Item.connection_pool.disconnect!
  end

  if ActiveRecord.respond_to?(:with_transaction_isolation_level) # Rails 8.1
    { all_pools: ActiveRecord.method(:with_transaction_isolation_level),
      one_pool: Item.method(:with_pool_transaction_isolation_level) }.each do |name, with_level|
      define_method("test_a_default_isolation_level_for_#{name}_works_unless_it_is_stricter") do
        assert_outcome(500, [], post { with_level.call(:serializable) { add('a') } })
        assert_includes log, 'POST /items asks for a stricter'
        response = post do
          with_level.call(:read_committed) { add('a') && Item.transaction { add('b') } } && add('c')
        end
        assert_outcome 201, %w[a b c], response
      end
    end

    def test_a_transaction_can_join_one_with_the_same_isolation_level
      response = post do
        Item.transaction(isolation: :read_committed) do
          Item.transaction(isolation: :read_committed) { add('a') }
        end
      end
      assert_outcome 201, %w[a], response
    end
  end

  def test_a_stricter_isolation_level_in_sql_fails_the_request
    assert_outcome(500, [], post do
      Item.transaction { sql('SET TRANSACTION ISOLATION LEVEL SERIALIZABLE') && add('a') }
    end)
    assert_includes log, 'POST /items asks for a stricter'
  end

  def test_a_stricter_isolation_level_fails_the_request
    response = post { ignoring { Item.transaction(isolation: :serializable) { add('a') } } }
    assert_outcome 500, [], response
    assert_match(%r{POST /items asks for a stricter .* default_transaction_isolation}, log)
  end

  def test_a_statement_that_needs_no_transaction_fails_the_request
    assert_outcome(500, [], post { add('a') && ignoring { sql('VACUUM items') } })
    assert_includes log, 'POST /items ran a statement that cannot run inside of a transaction'
  end

  private

  def with_deferred_constraint
    OBSERVER.exec('CREATE TABLE children (item text REFERENCES items (name) INITIALLY DEFERRED)')
    yield
  ensure
    OBSERVER.exec('DROP TABLE children')
  end
end
