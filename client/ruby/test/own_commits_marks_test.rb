# Each way to write marks the key, and the mark does not disturb the handler.
require_relative 'support/own_commits'

class OwnCommitsMarksTest < OwnCommitsCase
  INSERT = "INSERT INTO items (name) VALUES ('a')".freeze

  Server.create_database('second', migrate: false)

  class Second < ActiveRecord::Base
    self.table_name = 'notes'
    establish_connection('postgresql:///second')
    connection.execute('CREATE TABLE notes (name text)')
  end

  class OtherPool < ActiveRecord::Base
    self.table_name = 'items'
    establish_connection
  end

  class Job < ActiveJob::Base
    def perform = nil
  end

  class Plain < ActiveRecord::Base
    self.table_name = 'items'
  end

  def teardown
    [Second, OtherPool].each { |model| model.connection_pool.release_connection }
    super
  end

  { a_model: proc { add('a') },
    a_query_that_writes: proc do
      Item.connection.select_value("WITH added AS (#{INSERT} RETURNING 1) SELECT 1")
    end,
    two_statements: proc { sql("SELECT ';'; #{INSERT}") },
    a_transaction_in_sql: proc do
      ['BEGIN', INSERT, '/* done */ end work; -- yes'].each { |text| sql(text) }
    end,
    a_transaction_in_one_text: proc { sql("BEGIN; #{INSERT}; COMMIT") },
    a_chain: proc do
      ['BEGIN', 'COMMIT AND CHAIN', INSERT, 'COMMIT AND CHAIN', 'ROLLBACK'].each do |text|
        sql(text)
      end
    end,
    a_write_behind_a_rollback: proc { sql('BEGIN') && sql("ROLLBACK; #{INSERT}") },
    a_transaction_of_the_driver: proc { raw.transaction { |driver| driver.exec(INSERT) } },
    a_block_of_the_driver: proc { raw.exec('SELECT 2') { raw.exec_params(INSERT, []) } },
    a_prepared_statement: proc do
      raw.prepare('adds', INSERT) && raw.exec_prepared('adds') && sql('DEALLOCATE adds')
    end,
    a_statement_without_a_name: proc do
      raw.tap { |driver| driver.prepare('', INSERT) }.exec_prepared('')
    end,
    a_statement_that_is_only_sent: proc do
      raw.tap { |driver| driver.send_query(INSERT) }.get_last_result
    end,
    copy: proc do
      raw.then do |driver|
        driver.copy_data('COPY items (name) FROM STDIN') { driver.put_copy_data("a\n") }
      end
    end,
    a_pipeline: proc { Internal::Driver.new(raw).batch(INSERT) { nil } },
    a_thread: proc { Thread.new { Item.connection_pool.with_connection { add('a') } }.join },
    a_fiber: proc { Enumerator.new { |values| values << add('a') }.next },
    another_pool: proc { OtherPool.create!(name: 'a') },
    a_private_connection: proc do
      PG.connect(dbname: 'shop').tap { |driver| driver.exec(INSERT) }.close
    end,
    a_role_without_privileges: proc do
      Item.transaction { add('a') && sql('SET LOCAL ROLE pg_monitor') }
    end,
    a_warm_query_cache: proc do
      Item.cache { Item.count && add('a') && Item.count }
    end }.each do |name, handler|
    define_method("test_a_write_with_#{name}_marks") do
      assert_equal [:outcome_unknown, %w[a]], [retry_after_failure(&handler), items]
    end
  end

  { a_notification: proc { Item.transaction { sql("SELECT pg_notify('orders', '')") } },
    a_concurrent_index: proc do
      sql('CREATE INDEX CONCURRENTLY by_id ON items (id)') && sql('DROP INDEX by_id')
    end,
    a_large_object: proc { raw.lo_creat },
    a_write_to_another_database: proc { Second.create!(name: 'a') },
    a_job: proc { Job.perform_later },
    a_later_job: proc { Job.set(wait: 5).perform_later },
    an_email: proc { ActiveSupport::Notifications.instrument('deliver.action_mailer') { nil } },
    a_callback_without_a_write: proc { Item.first.save! } }.each do |name, handler|
    define_method("test_#{name}_marks") do
      OBSERVER.exec("INSERT INTO items (name) VALUES ('old')")
      assert_equal :outcome_unknown, retry_after_failure(&handler)
    end
  end

  { a_read: proc { Item.find_by(name: 'old') && Item.transaction { Item.count } },
    a_semicolon_in_a_string: proc { sql("SELECT '; COMMIT'") },
    a_setting: proc { sql('SET jit = off; SHOW jit; RESET jit') },
    an_update_of_no_row: proc { Item.where(name: 'none').update_all(name: 'a') },
    a_lazy_transaction: proc { Item.transaction { nil } },
    a_save_without_a_change_or_a_callback: proc { Plain.first.save! },
    a_failed_statement: proc { ignoring { sql("INSERT INTO items (name) VALUES ('a'), ('a')") } },
    the_commit_of_a_failed_transaction: proc do
      Item.transaction { sql(INSERT) && ignoring { sql('SELECT 1 / 0') } }
    end,
    a_read_of_another_database: proc { Second.count },
    a_read_in_another_role:
      proc { Item.transaction { sql('SET LOCAL ROLE pg_monitor') } } }.each do |name, handler|
    define_method("test_#{name}_does_not_mark") do
      OBSERVER.exec("INSERT INTO items (name) VALUES ('old')")
      assert_equal [:ran, %w[old]], [retry_after_failure(&handler), items]
    end
  end

  def test_only_a_write_to_a_database_on_postgresql_12_marks
    Server.create_database('older', migrate: false)
    older = PG.connect(dbname: 'older')
    older.exec(
      'CREATE TABLE notes (); ALTER FUNCTION pg_current_xact_id_if_assigned RENAME TO is_missing'
    )
    older.define_singleton_method(:server_version) { 120_000 }
    assert_equal(:ran, retry_after_failure { older.exec('TABLE notes') })
    @key = new_key
    assert_equal(:outcome_unknown,
                 retry_after_failure { older.exec('INSERT INTO notes DEFAULT VALUES') })
  ensure
    older&.close
  end

  if ActiveRecord.respond_to?(:after_all_transactions_commit)
    def test_a_block_after_all_transactions_marks
      assert_equal(:outcome_unknown,
                   retry_after_failure { ActiveRecord.after_all_transactions_commit { nil } })
    end

    def test_a_block_of_a_transaction_marks
      assert_equal(:outcome_unknown, retry_after_failure do
        Item.transaction { |current| current.after_commit { nil } }
      end)
    end
  end

  { without_a_key: ['/items', false], in_one_transaction: ['/items', true],
    with_own_commits: ['/own', true] }.each do |name, (path, has_key)|
    define_method("test_a_request_#{name}_that_the_handler_sends_marks") do
      send_inner = -> { post(path, key: (new_key if has_key)) { add('a') } }
      assert_equal [:outcome_unknown, %w[a]], [retry_after_failure { send_inner.call }, items]
    end
  end

  def test_a_thread_of_a_pool_works_for_the_request_that_gives_it_a_task
    pool = Concurrent::FixedThreadPool.new(1)
    in_pool = lambda do |&task|
      Concurrent::Future.execute(executor: pool) { Item.connection_pool.with_connection(&task) }
                        .value!
    end
    assert_equal(:ran, retry_after_failure { in_pool.call { Item.count } })
    in_pool.call { Item.create!(name: 'without a request') }
    @key = new_key
    assert_equal(:outcome_unknown, retry_after_failure { in_pool.call { add('a') } })
  ensure
    pool.shutdown
  end

  def test_the_mark_commits_with_the_write_and_nothing_follows_it
    # Active Record reads the schema, and each of those queries asks for the mark.
    Item.create!(name: 'first')
    text = logging_statements { own { add('a') && add('b') && Item.count } }
    assert_equal 1, text.scan(/idempotency_mark\(/).size
    assert_match(/idempotency_mark\(.*; COMMIT/, text)
  end

  def test_a_lazy_transaction_stays_lazy
    text = logging_statements { own { Item.transaction { request.idempotency.mark_effect } } }
    refute_match(/statement: BEGIN$/, text)
  end

  def test_the_mark_of_an_effect_survives_a_rollback
    outcome = retry_after_failure do
      Item.transaction do
        Item.count && (request.idempotency.mark_effect || raise(ActiveRecord::Rollback))
      end
    end
    assert_equal :outcome_unknown, outcome
  end

  def test_a_role_that_the_handler_leaves_behind_does_not_stop_the_close
    assert_outcome(201, %w[a], own { add('a') && sql('SET ROLE pg_monitor') })
    Item.connection_pool.disconnect!
    assert_equal :replayed, retried
  end

  %i[repeatable_read serializable].each do |level|
    define_method("test_parallel_transactions_with_#{level}_both_commit") do
      start = method(:in_thread)
      outcome = retry_after_failure do
        Item.transaction(isolation: level) do
          add('a')
          start.call { Item.transaction(isolation: level) { add('b') } }.join
        end
      end
      assert_equal [:outcome_unknown, %w[a b]], [outcome, items]
    end
  end

  def test_a_deferred_constraint_fails_at_the_commit_and_does_not_mark
    OBSERVER.exec('CREATE TABLE seats (number integer UNIQUE INITIALLY DEFERRED)')
    errors = []
    outcome = retry_after_failure do
      twice = proc { sql('INSERT INTO seats VALUES (1), (1)') }
      [twice, proc { Item.transaction(&twice) }].each do |write|
        write.call
      rescue ActiveRecord::StatementInvalid => e
        errors << e.class
      end
    end
    assert_equal [[ActiveRecord::RecordNotUnique] * 2, :ran], [errors, outcome]
  ensure
    OBSERVER.exec('DROP TABLE seats')
  end

  def test_a_deferred_constraint_can_wait_for_a_parallel_transaction
    OBSERVER.exec('CREATE TABLE seats (number integer UNIQUE INITIALLY DEFERRED)')
    start = method(:in_thread)
    waits = lambda do
      observe("SELECT 1 FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted").any?
    end
    response = own do
      other = nil
      Item.transaction do
        sql('INSERT INTO seats VALUES (1)')
        other = start.call { sql('INSERT INTO seats VALUES (1)') }
        sleep(0.005) until waits.call
        sql('DELETE FROM seats')
      end
      other.join
    end
    assert_equal [201, %w[1]], [response.status, observe('SELECT number FROM seats')], log
  ensure
    OBSERVER.exec('DROP TABLE seats')
  end

  def test_a_statement_is_prepared_again_after_a_migration
    Item.find_by(name: 'a')
    OBSERVER.exec('ALTER TABLE items ADD COLUMN extra integer')
    assert_equal(:ran, retry_after_failure { Item.find_by(name: 'a') })
  ensure
    OBSERVER.exec('ALTER TABLE items DROP COLUMN extra')
    Item.connection_pool.disconnect!
  end

  def test_behind_pgbouncer
    folder = File.join(Dir.mktmpdir.tap { |parent| File.chmod(0o755, parent) }, 'pgbouncer')
    Server.run('tests/support/pgbouncer.sh', 'start', folder, "host=#{ENV.fetch('PGHOST')}")
    with_database(host: folder, port: 6432, prepared_statements: false) do
      assert_equal(:ran, retry_after_failure { Item.count })
      @key = new_key
      assert_equal(:outcome_unknown, retry_after_failure do
        Item.transaction { add('a') && sql('SET TRANSACTION READ ONLY') }
      end)
      @key = new_key
      assert_outcome(201, %w[a b], own { add('b') })
      assert_equal :replayed, retried
    end
  ensure
    Server.run('tests/support/pgbouncer.sh', 'stop', folder)
    Dir.rmdir(File.dirname(folder))
  end
end
