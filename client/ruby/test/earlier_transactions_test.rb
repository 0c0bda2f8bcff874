# With own commits, a middleware above ours has a transaction open, and commits it after us.
require_relative 'support/own_commits'

class EarlierTransactionsTest < OwnCommitsCase
  INSERT = "INSERT INTO items (name) VALUES ('a')".freeze

  class OtherPool < ActiveRecord::Base
    self.table_name = 'items'
    establish_connection
  end

  def teardown
    OtherPool.connection_pool.release_connection
    super
  end

  def test_a_write_in_a_transaction_of_the_pool_of_the_key_marks
    Item.transaction { own { add('a') && head(:internal_server_error) } }
    assert_equal [:outcome_unknown, %w[a]], [retried, items]
  end

  def test_a_response_rolls_back_with_a_transaction_of_the_pool_of_the_key
    Item.transaction { own { add('a') } && raise(ActiveRecord::Rollback) }
    assert_equal [[], :ran], [items, retried]
  end

  def test_a_write_in_a_transaction_of_another_pool_marks
    OtherPool.transaction { own { OtherPool.create!(name: 'a') && head(:internal_server_error) } }
    assert_equal [:outcome_unknown, %w[a]], [retried, items]
  end

  def test_a_write_in_a_transaction_of_another_pool_marks_before_an_exception
    OtherPool.transaction { own { OtherPool.create!(name: 'a') && raise(IOError) } }
    assert_equal [:outcome_unknown, %w[a]], [retried, items]
  end

  def test_a_write_in_a_transaction_of_the_driver_marks
    other = PG.connect(dbname: 'shop')
    other.transaction { own { other.exec(INSERT) && head(:internal_server_error) } }
    assert_equal [:outcome_unknown, %w[a]], [retried, items]
  ensure
    other&.close
  end

  def test_a_success_is_stored_with_the_commit_and_then_runs_its_hooks
    hooks = []
    OtherPool.transaction do
      own { OtherPool.create!(name: 'a') && request.idempotency.on_commit { hooks << 'a' } }
      assert_equal [[], []], [stored_successes, hooks]
    end
    assert_equal [:replayed, %w[a], %w[a], ''], [retried, items, hooks, log]
  end

  def test_a_streamed_success_is_stored_with_the_commit
    OtherPool.transaction do
      own { OtherPool.create!(name: 'a') && self.response_body = %w[a b].each }
    end
    assert_equal [:replayed, %w[a]], [retried, items]
  end

  def test_the_retry_runs_after_a_rollback
    OtherPool.transaction { write_in_other_pool && raise(ActiveRecord::Rollback) }
    assert_equal [[], :ran], [items, retried]
  end

  def test_a_rollback_after_a_commit_of_the_handler_leaves_the_outcome_unknown
    OtherPool.transaction do
      own { add('b') && OtherPool.create!(name: 'a') } && raise(ActiveRecord::Rollback)
    end
    assert_equal [%w[b], :outcome_unknown], [items, retried]
  end

  def test_a_success_is_not_stored_after_a_rollback_to_an_earlier_savepoint
    OtherPool.transaction do
      undone_savepoint { write_in_other_pool }
    end
    assert_equal [[], []], [items, stored_successes]
  end

  def test_a_success_is_stored_after_a_rollback_to_a_later_savepoint
    OtherPool.transaction do
      OtherPool.transaction(requires_new: true) { write_in_other_pool }
      undone_savepoint { OtherPool.create!(name: 'b') }
    end
    assert_equal [%w[a], :replayed], [items, retried]
  end

  def test_two_requests_in_one_transaction_are_both_stored
    keys = [new_key, new_key]
    OtherPool.transaction { keys.each { |key| own(key: key) { OtherPool.create!(name: key) } } }
    assert_equal(%i[replayed replayed], keys.map { |key| retried(key: key) })
  end

  failed_commit = lambda do |other|
    other.exec('CREATE TEMP TABLE twice (a int UNIQUE INITIALLY DEFERRED)')
    other.exec('INSERT INTO twice VALUES (1), (1)')
    other.exec('COMMIT')
  rescue PG::UniqueViolation
    nil
  end
  { a_failed_commit: failed_commit, a_closed_connection: :close.to_proc }.each do |name, ending|
    define_method("test_the_retry_runs_after_#{name}") do
      other = PG.connect(dbname: 'shop')
      other.exec('BEGIN')
      own { other.exec(INSERT) }
      ending.call(other)
      assert_equal [[], :ran], [items, retried]
    ensure
      other.close unless other.finished?
    end
  end

  def test_a_commit_after_a_takeover_is_refused
    assert_raises(ActiveRecord::StatementInvalid) do
      OtherPool.transaction { write_in_other_pool && take_over }
    end
    assert_equal %w[retry], items
  end

  def test_a_read_does_not_mark
    assert_equal(:ran, OtherPool.transaction { retry_after_failure { OtherPool.count } })
  end

  def test_a_read_and_a_committed_write_get_no_warning
    OtherPool.transaction { own { OtherPool.count && add('a') } }
    own(key: new_key) { add('b') && OtherPool.create!(name: 'c') }
    assert_equal [%w[a b c], ''], [items, log]
  end

  private

  def write_in_other_pool = own { OtherPool.create!(name: 'a') }
  def stored_successes = observe('SELECT key FROM idempotency_keys WHERE response_status = 201')

  def undone_savepoint
    OtherPool.transaction(requires_new: true) { yield && raise(ActiveRecord::Rollback) }
  end
end
