# Timeouts that respond for a handler.
require_relative 'test_helper'
require 'rack/timeout/base'
require 'timeout'

class TimeoutsTest < RequestTest
  UNAVAILABLE = [503, {}, ['timeout']].freeze

  # Runs the application in a thread, and responds without it when the test says that time is up.
  class InThread
    attr_reader :thread

    def initialize(app, &on_timeout)
      @app = app
      @on_timeout = on_timeout
      @responses = Queue.new
    end

    def call(env)
      @thread = Thread.new do
        @responses << @app.call(env)
      rescue Exception => e # rubocop:disable Lint/RescueException
        e
      ensure
        Item.connection_pool.release_connection
      end
      @responses.pop || @on_timeout&.call(@thread) || UNAVAILABLE
    end

    def time_is_up = @responses << nil
  end

  module TimeoutInRollback
    def exec(text, *) = text == 'ROLLBACK' ? raise(Timeout::Error) : super
  end

  class StreamsController < ItemsController
    include ActionController::Live

    private

    # The test helpers of Rails, which other files load, run the action without a thread.
    def new_controller_thread(&block) = Thread.new(&block)
  end

  # Rails 6.1 warns if Timeout.timeout leaves a transaction block.
  def run = ActiveRecord::VERSION::MAJOR == 6 ? ActiveSupport::Deprecation.silence { super } : super

  { in_ruby: proc { sleep 30 },
    in_a_statement: proc { sql('SELECT pg_sleep(1)') && sleep(30) },
    in_a_transaction: proc { Item.transaction { add('b') && sleep(30) } } }.each do |place, wait|
    { rack_timeout: ->(app) { Rack::Timeout.new(app, service_timeout: 0.3) },
      timeout: lambda do |app|
        ->(env) { Timeout.timeout(0.3) { app.call(env) } }
      end }.each do |name, with_timeout|
      { above: ->(test) { with_timeout.call(test.keyed(Shop.routes)) },
        below: ->(test) { test.keyed(with_timeout.call(Shop.routes)) } }.each do |order, stack|
        define_method("test_#{name}_#{order}_the_middleware_#{place}_commits_nothing") do
          key = new_key
          assert_raises(Rack::Timeout::RequestTimeoutError, Rack::Timeout::RequestTimeoutException,
                        Timeout::Error) do
            post(key: key, app: stack.call(self)) do
              add('a')
              instance_exec(&wait)
            ensure
              add('in ensure')
            end
          end
          assert_outcome(201, %w[a], post(key: key) { add('a') })
        end
      end
    end
  end

  def test_a_timeout_during_the_commit_is_not_taken_for_a_rollback
    key = new_key
    item = nil
    with_commits_held do |wait_for_commit|
      request = Thread.new do
        post(key: key, app: keyed(Shop.routes)) do
          Item.find_by(name: 'prepared') || (item = add('a'))
        end
      end
      request.report_on_exception = false
      wait_for_commit.call
      request.raise(Timeout::Error)
      assert_raises(Timeout::Error) { request.join }
    end
    assert_equal ['true', %w[a]], [post(key: key) { add('b') }['Idempotent-Replay'], items]
    assert_predicate item, :persisted?
    assert_includes log, 'may have committed, but its hooks did not run'
  end

  def test_a_timeout_during_the_rollback_leaves_no_transaction_in_the_pool
    Item.connection.raw_connection.extend(TimeoutInRollback)
    assert_raises(Timeout::Error) { post(app: keyed(Shop.routes)) { add('a') && raise(IOError) } }
    assert_outcome(201, %w[b], post(key: nil) { add('b') })
  ensure
    Item.connection_pool.disconnect!
  end

  def test_a_thread_above_the_middleware_has_one_effect
    key = new_key
    timeout = InThread.new(keyed(Shop.routes))
    may_go_on = Queue.new
    assert_equal 503, post(key: key, app: timeout) {
                        timeout.time_is_up && may_go_on.pop &&
                          add('a')
                      }.status
    may_go_on.push(true)
    assert_equal ['true', %w[a]], [post(key: key) { add('b') }['Idempotent-Replay'], items]
    timeout.thread.join
  end

  def test_a_thread_above_the_middleware_that_is_killed_commits_nothing
    key = new_key
    timeout = InThread.new(keyed(Shop.routes)) { |thread| thread.kill.join && nil }
    post(key: key, app: timeout) { add('a') && timeout.time_is_up && sleep }
    assert_outcome(201, %w[b], post(key: key) { add('b') })
  end

  { a_write: ->(&wait) { wait.call && Item.create!(name: 'late') },
    an_open_transaction: lambda do |&wait|
      Item.transaction { Item.create!(name: 'late') && wait.call }
    end }.each do |name, work|
    { responded: proc {}, raised: proc { raise Timeout::Error } }.each do |ending, on_timeout|
      define_method(
        "test_#{name}_in_a_thread_below_the_middleware_fails_after_the_timeout_has_#{ending}"
      ) do
        key = new_key
        timeout = InThread.new(Shop.routes, &on_timeout)
        may_go_on = Queue.new
        begin
          post(key: key, app: keyed(timeout)) { work.call { timeout.time_is_up && may_go_on.pop } }
        rescue Timeout::Error
          nil
        end
        may_go_on.push(true)
        assert_kind_of Internal::Halt, timeout.thread.value
        assert_outcome(201, %w[a], post(key: key) { add('a') })
        assert_includes log, 'POST /items: was still running'
      end
    end
  end

  def test_a_thread_below_the_middleware_goes_on_without_a_key
    timeout = InThread.new(Shop.routes)
    may_go_on = Queue.new
    post(key: nil, app: keyed(timeout)) { timeout.time_is_up && may_go_on.pop && add('late') }
    may_go_on.push(true)
    timeout.thread.join
    assert_equal %w[late], items
  end

  def test_work_that_a_handler_leaves_for_after_its_own_error_response_commits
    may_go_on = Queue.new
    later = nil
    post do
      later = Thread.new { may_go_on.pop && Item.connection_pool.with_connection { add('later') } }
      head :service_unavailable
    end
    may_go_on.push(true)
    later.join
    assert_equal %w[later], items
  end

  def test_a_live_controller_can_write_after_its_own_error_response
    may_go_on, done = Array.new(2) { Queue.new }
    response = post(app: keyed(StreamsController.action(:create))) do
      self.status = 503
      self.response.stream.tap { |stream| stream.write('busy') }.close
      may_go_on.pop && add('later')
    ensure
      Item.connection_pool.release_connection
      done.push(true)
    end
    may_go_on.push(true)
    done.pop
    assert_outcome 503, %w[later], response
  end

  def keyed(app) = PgIdempotency.new(app, principal: ->(env) { env['test.user'] }, atomic: true)

  private

  # A commit with a stored response waits until the block ends. The block gets a lambda that waits
  # for such a commit.
  def with_commits_held
    OBSERVER.exec(<<~SQL)
      CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END';
      CREATE CONSTRAINT TRIGGER hold AFTER UPDATE ON idempotency_keys INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hold();
      SELECT pg_advisory_lock(7)
    SQL
    yield lambda {
      while observe("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").empty?
        sleep 0.01
      end
    }
  ensure
    OBSERVER.exec('SELECT pg_advisory_unlock(7)')
    OBSERVER.exec('DROP FUNCTION hold CASCADE')
  end
end
