# Our commands share the round trips of the handler's statements, and the handler does not notice.
require 'timeout'
require_relative 'support/own_commits'

class RoundTripsTest < OwnCommitsCase
  INSERT = 'INSERT INTO items (name) VALUES ($1)'.freeze
  HANDLERS = {
    reads: proc { Item.uncached { 3.times { Item.find_by(name: 'a') && Item.count } } },
    statements: proc { 3.times { sql('INSERT INTO items DEFAULT VALUES') && Item.count } },
    models: proc { 3.times { Item.count && add(nil) } },
    a_transaction: proc { Item.transaction { 3.times { Item.count && add(nil) } } },
    an_empty_transaction: proc { Item.count && Item.transaction { nil } }
  }.freeze

  HANDLERS.each do |name, handler|
    define_method("test_a_key_adds_no_round_trip_to_#{name}") do
      OBSERVER.exec('CREATE TABLE seats (number integer UNIQUE INITIALLY DEFERRED)')
      plain = round_trips(key: nil, &handler)
      assert_equal [plain, plain], [round_trips(&handler), round_trips('/own', &handler)]
    ensure
      OBSERVER.exec('DROP TABLE seats')
    end
  end

  { in_one_transaction: '/items', with_own_commits: '/own' }.each do |name, path|
    define_method("test_a_handler_#{name}_goes_on_after_an_argument_that_the_driver_refuses") do
      response = post(path) do
        ignoring(ArgumentError) { raw.exec_params(INSERT, ["\0"]) }
        raw.lo_unlink(raw.lo_creat)
        add('a')
      end
      assert_outcome 201, %w[a], response
    end

    define_method("test_a_handler_#{name}_goes_on_after_it_has_cancelled_a_slow_query") do
      is_sleeping = lambda do
        Internal::Current.with(nil) do
          observe("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'").any?
        end
      end
      response = post(path) do
        Item.count
        handler = Thread.current
        Thread.new { (sleep(0.005) until is_sleeping.call) || handler.raise(Timeout::Error) }
        ignoring(Timeout::Error) { raw.exec('SELECT pg_sleep(600)') }
        raw.cancel
        ignoring { sql('SELECT 1 / 0') }
        add('a')
      end
      assert_outcome 201, %w[a], response
    end

    define_method("test_a_result_#{name}_has_the_types_of_the_connection") do
      response = post(path) do
        render json: [raw.exec('SELECT 2').values,
                      raw.exec_params('SELECT $1::int', [3], 1, PG::TypeMapAllStrings.new).fformat(
                        0
                      )]
      end
      assert_equal '[[[2]],1]', response.body
    end
  end

  def test_with_own_commits_a_handler_can_reconnect_after_a_query_has_lost_its_connection
    response = own do
      ignoring { lose_connection }
      Item.connection.verify!
      add('a')
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_tracer_that_wraps_the_driver_sees_the_statements_of_the_handler
    seen = []
    tracer = Module.new do
      define_method(:exec_params) { |text, *others| super(text, *others).tap { seen << text } }
    end
    with_database do
      Item.connection.raw_connection.extend(tracer)
      assert_outcome(201, %w[a], post { raw.exec_params(INSERT, %w[a]) })
    end
    assert_includes seen, INSERT
  end

  private

  # Counts the round trips of the block, in a request that is not the first of its kind.
  def round_trips(path = '/items', key: true, &handler)
    Tempfile.create do |file|
      2.times do
        file.truncate(0)
        response = post(path, key: key && new_key) do
          driver = Internal::Compat.raw_connection_of(Item.connection)
          driver.trace(file)
          instance_exec(&handler)
          driver.untrace
        end
        assert_equal 201, response.status, log
      end
      File.binread(file.path).scan('ReadyForQuery').size
    end
  end
end
