# A handler catches the error of a statement and goes on. It loses only that statement.
require_relative 'test_helper'

class CaughtErrorsTest < RequestTest
  def test_an_error_in_a_nested_transaction_keeps_the_outer_one
    response = post do
      Item.transaction do
        add('a')
        ignoring { Item.transaction(requires_new: true) { %w[b a].each { |name| add(name) } } }
        add('c')
      end
    end
    assert_outcome 201, %w[a c], response
  end

  def test_a_transaction_that_hides_its_error_undoes_only_itself
    response = post do
      add('a')
      ignoring { Item.transaction { add('b') && ignoring { sql('SELECT 1 / 0') } } }
      add('c')
    end
    assert_outcome 201, %w[a c], response
  end

  def test_a_write_of_another_thread_survives_a_rollback
    response = post do
      writer = nil
      Item.transaction do
        add('a')
        writer = Thread.new { Item.connection_pool.with_connection { add('b') } }
        raise ActiveRecord::Rollback
      end
      writer.join
    end
    assert_outcome 201, %w[b], response
  end

  def test_a_failed_copy_keeps_earlier_records
    response = post do
      Item.count
      add('a')
      ignoring { raw.copy_data('COPY items (name) FROM STDIN') { raw.put_copy_data("b\na\n") } }
      add('c')
    end
    assert_outcome 201, %w[a c], response
  end

  { in: 'COPY items (name) FROM STDIN', out: 'COPY items TO STDOUT' }.each do |direction, statement|
    define_method("test_an_unfinished_copy_#{direction}_does_not_spoil_the_connection") do
      assert_outcome(201, %w[a], post { add('a') && raw.exec(statement) })
      assert_outcome(201, %w[a b], post { add('b') })
    end
  end

  def test_a_failed_statement_keeps_an_earlier_copy
    response = post do
      driver = raw
      driver.copy_data('COPY items (name) FROM STDIN') { driver.put_copy_data("a\n") }
      ignoring { driver.exec('SELECT 1 / 0') }
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_failed_statement_of_the_driver_keeps_earlier_ones
    response = post do
      driver = raw
      sql("INSERT INTO items (name) VALUES ('a')")
      driver.exec_params('INSERT INTO items (name) VALUES ($1)', ['b'])
      ignoring { driver.exec('SELECT 1 / 0') }
      driver.exec("INSERT INTO items (name) VALUES ('c')")
    end
    assert_outcome 201, %w[a b c], response
  end

  def test_a_failed_asynchronous_statement_keeps_earlier_ones
    response = post do
      driver = raw
      driver.send_query("INSERT INTO items (name) VALUES ('a')")
      driver.get_last_result
      driver.send_query('SELECT 1 / 0')
      ignoring { driver.get_last_result }
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_statement_that_the_driver_refuses_keeps_earlier_ones
    response = post do
      sql("INSERT INTO items (name) VALUES ('a')")
      ignoring { raw.exec_params('SELECT $1', 'not an array') }
      ignoring { sql("SELECT '\0'") }
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_failure_that_is_not_a_statement_fails_the_request
    response = post do
      sql("INSERT INTO items (name) VALUES ('a')")
      ignoring { raw.lo_open(1) }
    end
    assert_outcome 500, [], response
    assert_includes log, 'POST /items went on after an error'
  end
end
