# The things that end where the handler commits, although that only releases a savepoint.
require_relative 'test_helper'

class CommitsTest < RequestTest
  ORPHAN = "INSERT INTO children VALUES ('nobody')".freeze

  {
    set_local: ["SET LOCAL app.flag = 'on'", 'app.flag'],
    a_quoted_name: [%(/* why */ SET LOCAL "app.flag" TO 'on'), 'app.flag'],
    set_config: ["SELECT set_config('app.flag', 'on', true)", 'app.flag'],
    a_role: ['SET LOCAL ROLE idempotency_app', 'role'],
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
      assert_includes log, 'items#create broke a deferred constraint'
    end
  end

  def test_the_isolation_level_of_the_request_can_be_named
    assert_outcome(201, %w[a], post { Item.transaction(isolation: :read_committed) { add('a') } })
  end

  def test_a_stricter_isolation_level_fails_the_request
    response = post { ignoring { Item.transaction(isolation: :serializable) { add('a') } } }
    assert_outcome 500, [], response
    assert_match(/items#create asks for a stricter .* default_transaction_isolation/, log)
  end

  def test_a_statement_that_needs_no_transaction_fails_the_request
    assert_outcome(500, [], post { add('a') && ignoring { sql('VACUUM items') } })
    assert_includes log, 'items#create ran a statement that cannot run inside of a transaction'
  end

  private

  def with_deferred_constraint
    OBSERVER.exec('CREATE TABLE children (item text REFERENCES items (name) INITIALLY DEFERRED)')
    yield
  ensure
    OBSERVER.exec('DROP TABLE children')
  end
end
