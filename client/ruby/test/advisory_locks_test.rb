# An advisory lock guards writes that are committed only with the request.
require_relative 'test_helper'

class AdvisoryLocksTest < RequestTest
  LOCKS = "SELECT mode FROM pg_locks WHERE locktype = 'advisory'".freeze

  {
    a_lock: ['lock(7)', 'unlock(7)', 'ExclusiveLock'],
    a_negative_lock: ['lock(-5000000000)', 'unlock(-5000000000)', 'ExclusiveLock'],
    a_lock_of_two_numbers: ['lock(-1, 2)', 'unlock(-1, 2)', 'ExclusiveLock'],
    a_shared_lock: ['lock_shared(7)', 'unlock_shared(7)', 'ShareLock'],
    a_shared_lock_of_two_numbers: ['lock_shared(1, -2)', 'unlock_shared(1, -2)', 'ShareLock'],
    one_of_all_locks: ['lock(7)', 'unlock_all()', 'ExclusiveLock']
  }.each do |name, (lock, unlock, mode)|
    define_method("test_#{name}_is_held_until_the_commit") do
      look = -> { observe(LOCKS.sub('mode', '(classid, objid, objsubid, mode)')) }
      before = after = nil
      response = post do
        sql("SELECT pg_advisory_#{lock}")
        before = look.call
        add('a')
        sql("SELECT pg_advisory_#{unlock}")
        after = look.call
      end
      assert_outcome 201, %w[a], response
      assert_includes before.first, mode
      assert_equal [before, []], [after, look.call]
    end
  end

  def test_the_handler_learns_whether_it_had_the_lock
    results = nil
    post do
      Item.connection.get_advisory_lock(7)
      Item.transaction do
        sql("SET LOCAL client_min_messages = 'error'") # the second call gets a warning
        results = Array.new(2) { Item.connection.release_advisory_lock(7) }
      end
    end
    assert_equal [true, false], results
  end

  def test_a_lock_of_prepared_statements_is_held
    statements = lambda do
      %w[lock unlock].each do |verb|
        text = "SELECT pg_advisory_#{verb}($1)::text"
        Item.connection.exec_query(text, 'SQL', [7], prepare: true)
      end
    end
    post(key: nil) { statements.call }
    assert_equal(%w[ExclusiveLock], locks_after { statements.call })
  end

  def test_a_lock_is_held_if_a_transaction_releases_it_and_rolls_back
    locks = locks_after do
      sql('SELECT pg_advisory_lock(7)')
      add('a')
      Item.transaction { sql('SELECT pg_advisory_unlock(7)') && raise(ActiveRecord::Rollback) }
    end
    assert_equal %w[ExclusiveLock], locks
  end

  def test_a_lock_is_held_after_a_caught_error
    locks = locks_after do
      sql('SELECT pg_advisory_lock(7)')
      ignoring { sql('SELECT pg_advisory_unlock(7); SELECT 1 / 0') }
      add('a')
    end
    assert_equal %w[ExclusiveLock], locks
  end

  def test_a_handler_that_is_stopped_leaves_no_lock_behind
    response = post do
      sql('SELECT pg_advisory_lock(7)')
      sql('COMMIT')
    ensure
      sql('SELECT pg_advisory_unlock(7)')
    end
    assert_equal [500, []], [response.status, observe(LOCKS)]
  end

  private

  # The locks that others see between the end of the handler and the commit.
  def locks_after(&handler)
    locks = nil
    look = -> { locks = observe(LOCKS) }
    post do
      instance_exec(&handler)
      look.call
    end
    locks
  end
end
