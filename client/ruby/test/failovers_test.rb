# What the conformance rules about failovers cannot see.
require_relative 'support/own_commits'

class FailoversTest < OwnCommitsCase
  TIMEOUT = 2
  TURN_READ_ONLY = 'SET default_transaction_read_only = on'.freeze
  SLOW_TRIGGER = <<~SQL.freeze
    CREATE FUNCTION slow_check() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN PERFORM pg_sleep(#{TIMEOUT + 0.5}); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER slow_check AFTER INSERT ON items INITIALLY DEFERRED
      FOR EACH ROW EXECUTE FUNCTION slow_check()
  SQL

  { in_one_transaction: true, with_own_commits: false }.each do |mode, atomic|
    define_method("test_a_deferred_trigger_has_no_deadline_#{mode}") do
      OBSERVER.exec(SLOW_TRIGGER)
      assert_outcome 201, %w[a], post(app: impatient(atomic: atomic)) { add('a') }
    ensure
      OBSERVER.exec('DROP FUNCTION slow_check CASCADE')
    end

    define_method("test_a_read_only_claim_is_repeated_on_another_connection_#{mode}") do
      with_read_only_session do
        pool.release_connection
        assert_outcome 201, %w[a], post(app: routes_with(atomic: atomic)) { add('a') }
      end
    end

    define_method("test_a_prepared_read_only_session_lasts_until_its_release_#{mode}") do
      with_read_only_session do |adapter|
        assert_outcome 503, [], post(app: routes_with(atomic: atomic)) { add('a') }
        assert_equal 'on', Item.connection.select_value('SHOW transaction_read_only')
        pool.release_connection
        refute_includes pool.connections, adapter
      end
    end
  end

  def test_a_read_only_close_is_repeated_on_another_connection
    with_database do
      assert_outcome(201, %w[a], own { add('a') && sql(TURN_READ_ONLY) })
      assert_equal :replayed, retried
    end
  end

  def test_a_silent_search_for_the_schema_discards_the_idle_connections_too
    with_proxy do |proxy|
      old = Array.new(3) { pool.checkout }.each do |adapter|
        adapter.execute('SELECT 1')
        pool.checkin(adapter)
      end
      silent_at(proxy, 'pronamespace') { assert_equal 201, post(app: impatient).status }
      assert_empty pool.connections & old
    end
  end

  def test_a_silent_rollback_does_not_hold_up_a_replay
    with_proxy do |proxy|
      post(key: @key) { add('a') }
      silent_at(proxy, 'ROLLBACK') { assert post(key: @key, app: impatient)['Idempotent-Replay'] }
    end
  end

  def test_a_claim_can_wait_for_longer_than_the_timeout
    with_database(variables: { lock_timeout: '10min' }) do
      waiting = "SELECT pid FROM pg_locks WHERE NOT granted AND locktype = 'relation'"
      request = nil
      OBSERVER.transaction do
        OBSERVER.exec('LOCK idempotency_keys')
        request = in_thread { post(app: impatient) }
        sleep(0.05) while (sessions = observe(waiting)).empty?
        sleep(TIMEOUT + 0.5)
        assert_equal sessions, observe(waiting)
      end
      assert_equal 201, request.value.status
    end
  end

  def test_a_lost_connection_is_logged
    with_proxy do |proxy|
      proxy.once('idempotency_open(', :lose_request)
      assert_equal 201, post.status
      assert_match(/connection to PostgreSQL was lost/, log)
    end
  end

  def test_the_close_follows_new_credentials
    observer = OBSERVER
    observer.exec('CREATE ROLE rotated LOGIN SUPERUSER')
    with_database(username: 'rotated') do
      own do
        ActiveRecord::Base.establish_connection(adapter: 'postgresql', database: 'shop')
        Internal::Current.with(nil) { observer.exec('DROP ROLE rotated') }
      end
      assert_equal %w[completed], observe('SELECT state FROM idempotency_keys')
    end
  end

  def test_the_close_does_not_follow_to_another_database
    with_database do
      own { ActiveRecord::Base.establish_connection(adapter: 'postgresql', database: 'postgres') }
      assert_equal %w[completed], observe('SELECT state FROM idempotency_keys')
    end
  end

  def test_a_close_gives_up_a_lock_before_its_deadline
    with_database do
      OBSERVER.exec('BEGIN')
      assert_equal 201, own(app: impatient(atomic: false)) {
        add('a') && Internal::Current.with(nil) { OBSERVER.exec('LOCK idempotency_keys') }
      }.status
    ensure
      OBSERVER.exec('ROLLBACK')
    end
    refute_includes log, 'did not reply'
    assert_equal :replayed, retried
  end

  def test_the_timeout_has_to_be_a_positive_number
    [0, -1, nil, '5'].each do |seconds|
      assert_raises(ArgumentError) { rack_app(database_timeout: seconds) }
    end
    [1.minute, Float::INFINITY].each do |seconds|
      assert_equal 201, post(app: rack_app(database_timeout: seconds)).status
    end
  end

  private

  def pool = Item.connection_pool
  def impatient(**options) = routes_with(database_timeout: TIMEOUT, **options)

  def with_read_only_session
    sleep(0.05) until Internal::ReadOnly.may_discard?
    with_database { yield Item.connection.tap { |adapter| adapter.execute(TURN_READ_ONLY) } }
  end

  # The proxy holds back the next request with the word until the block has ended.
  def silent_at(proxy, word)
    Dir.mktmpdir do |folder|
      wait = ['sh', '-c', 'while [ -d "$0" ]; do sleep 0.1; done', folder]
      proxy.once(word, :lose_request, run: wait)
      yield
    end
    assert_match(/did not reply within #{TIMEOUT} seconds.*database_timeout/, log)
  end
end
