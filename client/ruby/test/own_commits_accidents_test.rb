# Own commits while connections are cut, the database is away, or the process ends.
require_relative 'support/own_commits'

class OwnCommitsAccidentsTest < OwnCommitsCase
  CLAIM = 'idempotency_open('.freeze
  CLOSE = 'idempotency_close('.freeze
  MARK = 'idempotency_mark('.freeze
  # The gem pg can send a pipeline in pieces,
  # so a cut at an earlier statement could lose the COMMIT.
  COMMIT = "COMMIT\0".freeze

  { claim: CLAIM, close: CLOSE }.each do |call, text|
    define_method("test_a_lost_request_of_the_#{call}_changes_nothing") do
      with_known_user do |proxy|
        proxy.once(text, :lose_request)
        first = own { add('a') && request.idempotency.on_commit { add('hook') } }
        assert_outcome(201, %w[a hook], first)
        assert_equal [true, :replayed], [proxy.come_back, retried]
      end
    end
  end

  def test_a_lost_close_is_repeated_before_the_response_leaves
    with_known_user do |proxy|
      kinds = []
      proxy.once(CLOSE, :lose_request)
      own(app: routes_with(atomic: false, on_event: ->(event) { kinds << event.kind }))
      assert_equal [%i[started stored], true], [kinds, proxy.come_back]
    end
  end

  def test_a_prepared_session_that_is_lost_during_the_claim_is_not_replaced
    with_known_user do |proxy|
      Item.connection.execute("SET app.tenant = 'acme'")
      proxy.once(COMMIT, :lose_reply)
      assert_outcome(503, [], own { add('a') })
      background.wait
      assert_equal :ran, retried
    end
  end

  def test_steps_do_not_go_on_after_their_prepared_session_is_lost_in_a_commit
    with_known_user do |proxy|
      Item.connection.execute("SET app.tenant = 'acme'")
      proxy.once(COMMIT, :lose_reply)
      assert_outcome(503, %w[step],
                     post('/payments') { step('add') { add('step') } && add('between') })
    end
  end

  def test_a_transaction_whose_snapshot_is_older_than_the_claim_marks
    other = PG.connect(dbname: 'shop', host: Item.connection.raw_connection.host)
    other.exec('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1')
    outcome = retry_after_failure do
      other.exec("INSERT INTO items (name) VALUES ('a')") && other.exec('COMMIT')
    end
    assert_equal [:outcome_unknown, %w[a]], [outcome, items]
  ensure
    other&.close
  end

  def test_a_commit_that_does_not_arrive_leaves_the_key_free
    with_known_user do |proxy|
      proxy.once(MARK, :lose_request)
      assert_outcome(500, [], own { add('a') })
      assert_equal :ran, retried
    end
  end

  def test_a_claim_whose_handler_never_ran_is_released
    with_known_user do |proxy|
      proxy.once(COMMIT, :lose_reply, then_down: true)
      assert_outcome(503, [], own { add('a') })
      assert_includes stored_keys, @key
      come_back(proxy)
      assert_equal :ran, retried
    end
  end

  def test_after_an_outage_before_the_first_write_the_retry_runs
    with_known_user do |proxy|
      assert_outcome(500, [], own { proxy.go_down && add('a') })
      come_back(proxy)
      assert_equal :ran, retried
    end
  end

  def test_the_response_is_sent_at_once_and_stored_when_the_database_is_back
    with_known_user do |proxy|
      hooks = []
      assert_outcome(201, %w[a], own do
        add('a') && proxy.go_down && request.idempotency.on_commit { hooks << :ran }
      end)
      assert_empty hooks
      come_back(proxy)
      assert_equal [:replayed, %i[ran]], [retried, hooks]
    end
  end

  def test_a_process_waits_for_its_closes_before_it_exits
    program = <<~RUBY
      require 'logger'
      require 'active_record'
      require 'pg_idempotency/own_commits/background'
      PgIdempotency::OwnCommits::Background.keep_trying(on_failure: nil) { print 'closed' }
    RUBY
    assert_equal 'closed', Server.run(RbConfig.ruby, '-Iclient/ruby/lib', '-e', program)
  end

  private

  # The first request of a user opens twice. The first save reads the columns,
  # and each read has a mark.
  def with_known_user
    with_proxy do |proxy|
      own(key: new_key) { head :unauthorized }
      Item.transaction { Item.create!(name: 'first') && raise(ActiveRecord::Rollback) }
      Item.connection_pool.release_connection
      yield proxy
    end
  end

  def come_back(proxy)
    proxy.come_back
    background.wait
    Item.connection_pool.disconnect!
  end
end
