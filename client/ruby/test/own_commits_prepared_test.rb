# Our prepared statements can vanish, and no statement of the handler then runs twice.
require_relative 'support/own_commits'

class OwnCommitsPreparedTest < OwnCommitsCase
  OURS = "SELECT name FROM pg_prepared_statements WHERE name LIKE 'idempotency%'".freeze
  LOSSES = {
    deallocate_all: proc { raw.exec('DEALLOCATE ALL') },
    discard_all: proc { raw.exec('DISCARD ALL') },
    a_function_that_deallocates: proc { raw.exec('SELECT pg_temp.deallocates()') }
  }.freeze
  DEALLOCATES = <<~SQL.freeze
    CREATE FUNCTION pg_temp.deallocates() RETURNS void LANGUAGE plpgsql
    AS $$BEGIN EXECUTE 'DEALLOCATE ALL'; END$$
  SQL
  # A rollback does not undo nextval, so the name shows how often the statement has run.
  INSERT = "INSERT INTO items (name) VALUES (nextval('runs'))".freeze

  def setup
    super
    OBSERVER.exec('CREATE SEQUENCE runs')
  end

  def teardown
    OBSERVER.exec('DROP SEQUENCE runs')
    super
  end

  def test_a_connection_prepares_nothing_for_its_first_request
    with_database(pool: 1) do
      own { add('a') }
      assert_empty prepared_names
    end
  end

  LOSSES.each do |name, loss|
    define_method("test_after_#{name}_a_write_runs_once_and_is_stored") do
      with_prepared_connection do
        response = own { instance_exec(&loss) && raw.exec(INSERT) }
        assert_outcome 201, %w[1], response
        assert_equal :replayed, retried
      end
    end

    define_method("test_after_#{name}_a_write_marks_and_a_read_does_not") do
      with_prepared_connection do
        assert_equal(:ran, retry_after_failure { instance_exec(&loss) && raw.exec('SELECT 2') })
      end
      @key = new_key
      with_prepared_connection do
        assert_equal(:outcome_unknown,
                     retry_after_failure { instance_exec(&loss) && raw.exec(INSERT) })
      end
    end

    define_method("test_the_response_is_stored_after_a_write_and_#{name}") do
      with_prepared_connection do
        assert_outcome(201, %w[1], own { raw.exec(INSERT) && instance_exec(&loss) })
        assert_equal :replayed, retried
      end
    end
  end

  def test_after_deallocate_all_the_mark_still_commits_with_the_write
    with_prepared_connection do
      statements = logging_statements { own { raw.exec('DEALLOCATE ALL') && raw.exec(INSERT) } }
      assert_match(/idempotency_mark\('[^)]*, false\); COMMIT/, statements)
      refute_match(/idempotency_mark\('[^)]*, true\)/, statements)
    end
  end

  def test_a_key_is_claimed_after_the_pool_has_reset_its_connection
    with_prepared_connection do
      Item.connection_pool.with_connection(&:reset!)
      assert_outcome(201, %w[a], own { add('a') })
      assert_equal :replayed, retried
    end
  end

  private

  def prepared_names = Item.connection_pool.with_connection { |one| one.select_values(OURS) }

  def with_prepared_connection
    with_database(pool: 1) do
      Internal::PreparedStatements::FIRST_WAIT.times { own(key: new_key) { nil } }
      assert_equal 3, prepared_names.size
      Item.connection_pool.with_connection { |one| one.execute(DEALLOCATES) }
      yield
    end
  end
end
