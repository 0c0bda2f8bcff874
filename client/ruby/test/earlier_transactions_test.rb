# With own commits, a middleware above ours has a transaction open, and commits it after us.
require_relative 'support/own_commits'

class EarlierTransactionsTest < OwnCommitsCase
  INSERT = "INSERT INTO items (name) VALUES ('a')".freeze
  WARNING = %r{POST /own responded with a success before it had committed}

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
    refute_match WARNING, log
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

  { alone: proc {}, after_a_commit: proc { add('b') } }.each do |name, before|
    define_method("test_a_success_with_an_open_write_#{name}_gets_a_warning") do
      OtherPool.transaction { own { instance_exec(&before).then { OtherPool.create!(name: 'a') } } }
      assert_match WARNING, log
    end
  end

  def test_a_read_does_not_mark
    assert_equal(:ran, OtherPool.transaction { retry_after_failure { OtherPool.count } })
  end

  def test_a_read_and_a_committed_write_get_no_warning
    OtherPool.transaction { own { OtherPool.count && add('a') } }
    own(key: new_key) { add('b') && OtherPool.create!(name: 'c') }
    assert_equal [%w[a b c], ''], [items, log]
  end
end
