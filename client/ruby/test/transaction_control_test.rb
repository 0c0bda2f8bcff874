# A handler controls transactions with its own SQL, or by hand.
require_relative 'test_helper'

class TransactionControlTest < RequestTest
  INSERT = "INSERT INTO items (name) VALUES ('b')".freeze

  {
    commit: 'COMMIT',
    rollback: 'rollback',
    rollback_and_chain: 'ROLLBACK AND CHAIN',
    abort_behind_comments: "-- a\n/* b /* c */ */ ABORT",
    rollback_before_a_write: "ROLLBACK; #{INSERT}",
    end_between_statements: "SELECT ';', E'\\'', $a$ $$ $a$; END; #{INSERT}",
    a_whole_transaction: "BEGIN; #{INSERT}; ROLLBACK; BEGIN",
    a_savepoint_of_the_gem: 'SAVEPOINT "pg_idempotency_active_record_1"'
  }.each do |name, text|
    define_method("test_#{name}_commits_nothing_even_if_the_error_is_caught") do
      response = post do
        add('a')
        ignoring(Exception) { sql(text) }
        ignoring(Exception) { add('c') }
      end
      assert_outcome 500, [], response
      assert_match(%r{POST /items controls a transaction with SQL.*Use .*transaction}, log)
    end
  end

  {
    a_string: "SELECT '; COMMIT', E'\\'; COMMIT'",
    a_name: 'SELECT 1 AS "; COMMIT"',
    a_comment: "SELECT 1 /* /* */ ; COMMIT */ -- ; COMMIT\n",
    a_block: 'DO $x$ BEGIN PERFORM 1; END $x$',
    a_case: 'SELECT CASE WHEN true THEN 1 END',
    a_function: 'CREATE FUNCTION pg_temp.one() RETURNS int BEGIN ATOMIC SELECT 1; END'
  }.each do |name, text|
    define_method("test_a_keyword_in_#{name}_is_not_transaction_control") do
      assert_outcome(201, %w[b], post { sql("#{text}; #{INSERT}") })
    end
  end

  def test_the_scanner_passes_the_vectors
    JSON.parse(File.read(File.join(Server::ROOT, 'tests/vectors/sql_text.json')))['texts']
        .each do |vector|
      assert_equal !vector['control'].nil?, Internal::SqlText.control?(vector['sql']),
                   vector['name']
    end
  end

  def test_a_transaction_of_the_driver_commits_nothing
    response = post do
      ignoring { raw.transaction { |driver| driver.exec(INSERT) } }
      raw.exec("INSERT INTO items (name) VALUES ('c')")
    end
    assert_outcome 500, [], response
  end

  def test_a_savepoint_in_a_transaction_works
    response = post do
      Item.transaction do
        add('a')
        sql("SAVEPOINT statement; #{INSERT}; ROLLBACK TO SAVEPOINT statement")
      end
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_savepoint_named_like_one_of_active_record_does_not_commit_a_refusal
    response = post do
      add('a')
      sql('SAVEPOINT active_record_1')
      head :conflict
    end
    assert_outcome 409, [], response
  end

  def test_a_savepoint_named_like_one_of_active_record_does_not_shorten_a_rollback
    response = post do
      Item.transaction do
        add('a')
        sql('SAVEPOINT active_record_2')
        raise ActiveRecord::Rollback
      end
    end
    assert_outcome 201, [], response
  end

  def test_a_rollback_to_a_name_of_active_record_undoes_nothing
    response = post do
      add('a')
      ignoring { sql('ROLLBACK TO SAVEPOINT active_record_1') }
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_transaction_that_is_ended_by_hand_works
    response = post do
      add('a')
      Item.connection.begin_transaction
      sql(INSERT)
      Item.connection.rollback_transaction
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_handler_can_send_a_keyed_request_through_the_middleware
    inner = PgIdempotency.new(->(_env) { Item.create!(name: 'b') && [201, {}, []] },
                              principal: ->(_env) { 42 }, atomic: true)
    send_inner = -> { post(app: inner) }
    response = post do
      sql("INSERT INTO items (name) VALUES ('a')")
      send_inner.call
      ignoring { sql('SELECT 1 / 0') }
    end
    assert_outcome 201, %w[a b], response
  end

  def test_a_transaction_that_is_left_open_fails_the_request
    assert_outcome(500, [], post { add('a') && Item.connection.begin_transaction })
    assert_includes log, 'POST /items left a transaction open'
  end

  def test_a_rollback_of_the_transaction_of_the_request_fails_it
    response = post do
      add('a')
      Item.connection.rollback_transaction
      add('b')
    end
    assert_outcome 500, [], response
  end

  def test_a_request_can_be_inside_the_transaction_of_a_test
    Item.connection.begin_transaction(joinable: false)
    key = new_key
    first, retried = Array.new(2) { post(key: key) { add('a') } }
    assert_equal [201, 'true', 1], [first.status, retried['Idempotent-Replay'], Item.count]
    Item.connection.rollback_transaction
    assert_empty items
  ensure
    Item.connection_pool.disconnect!
  end
end
