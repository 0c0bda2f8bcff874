# The option on_event.
require_relative 'test_helper'

class EventsTest < RequestTest
  def setup
    super
    @events = []
    @app = routes_with(on_event: ->(event) { @events << event })
  end

  def test_a_request_and_its_retry
    key = new_key
    2.times { post(app: @app, key: key) { add('a') } }
    assert_equal [[:started, nil], [:stored, 201], [:replayed, 201]], kinds_and_statuses
    assert_equal ['POST /items'], @events.map(&:action).uniq
  end

  def test_a_malformed_key
    post(app: @app, key: 'no UUID')
    assert_equal [[:refused, 400]], kinds_and_statuses
  end

  def test_a_temporary_error
    post(app: @app) { head :too_many_requests }
    assert_equal [[:started, nil], [:not_stored, 429]], kinds_and_statuses
  end

  def test_a_conflict
    post(app: @app) { fail_with('serialization_failure') if first_attempt? }
    assert_equal %i[started retried started stored], @events.map(&:kind)
  end

  def test_a_connection_that_is_lost_after_the_handler
    post(app: @app) do
      pid = sql('SELECT pg_backend_pid()').getvalue(0, 0)
      RequestTest::OBSERVER.exec("SELECT pg_terminate_backend(#{pid}, 60000)") if first_attempt?
    end
    assert_equal %i[started in_doubt retried started stored], @events.map(&:kind)
  end

  def test_an_exception
    error = assert_raises(IOError) { post(app: @app) { raise IOError } }
    assert_equal [:failed, 500, error], @events.last.to_h.values_at(:kind, :status, :error)
  end

  def test_a_step_has_events_of_its_own
    post('/payments', app: @app) { step('reserve') { add('a') } }
    assert_equal([[:started, 'POST /payments'], [:started, 'POST /payments reserve'],
                  [:stored, 'POST /payments reserve'], [:stored, 'POST /payments']],
                 @events.map { |event| [event.kind, event.action] })
  end

  def test_an_error_of_the_observer_changes_nothing
    app = routes_with(on_event: ->(_event) { raise IOError })
    assert_outcome 201, %w[a], post(app: app) { add('a') }
    assert_includes log, 'on_event failed. IOError'
  end

  private

  def kinds_and_statuses = @events.map { |event| [event.kind, event.status] }
end
