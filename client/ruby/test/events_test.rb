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
    post(app: @app) { fail_with('serialization_failure') }
    assert_equal %i[started failed], @events.map(&:kind)
  end

  def test_a_connection_that_is_lost_after_the_handler
    post(app: @app) do
      pid = sql('SELECT pg_backend_pid()').getvalue(0, 0)
      RequestTest::OBSERVER.exec("SELECT pg_terminate_backend(#{pid}, 60000)")
    end
    assert_equal %i[started in_doubt retried failed], @events.map(&:kind)
  end

  def test_an_exception
    error = assert_raises(IOError) { post(app: @app) { raise IOError } }
    assert_equal [:failed, 500, error], @events.last.to_h.values_at(:kind, :status, :error)
  end

  def test_a_refusal_has_its_code_also_if_a_form_gets_a_page
    form = { 'CONTENT_TYPE' => 'application/x-www-form-urlencoded' }
    key = new_key
    responses = %w[a b].map do |name|
      post(app: @app, key: nil, env: { **form, input: "idempotency_key=#{key}&name=#{name}" }) do
        add(name)
      end
    end
    assert_includes responses.last.body, '<html'
    assert_equal [:refused, 'idempotency_key_reuse'], @events.last.to_h.values_at(:kind, :detail)
  end

  def test_a_body_that_is_too_large_has_its_code
    post(app: @app, env: { 'CONTENT_LENGTH' => (2**40).to_s })
    assert_equal([[413, 'content_too_large']], @events.map { |event| [event.status, event.detail] })
  end

  def test_steps_without_a_user_and_a_key_are_one_failure
    assert_raises(Internal::Refused) { post('/payments', app: @app, user: nil, key: nil) }
    assert_equal [[:failed, 500]], kinds_and_statuses
  end

  { a_principal_that_identifies_nobody: ['/items', Object.new, proc {}],
    a_doomed_request: ['/items', 42, proc { sql('COMMIT') }],
    a_doomed_step: ['/payments', 42, proc { step('a') { sql('COMMIT') } }] }
    .each do |name, (path, user, handler)|
    define_method("test_#{name}_is_one_failure") do
      error = assert_raises(TypeError, Internal::Refused) do
        post(path, app: @app, user: user, &handler)
      end
      failures = @events.select { |event| event.kind == :failed }
      assert_equal([[500, "#{error.class}: #{error.message}"]],
                   failures.map { |event| [event.status, event.detail] })
    end
  end

  def test_a_lost_connection_without_a_key_is_left_to_the_application
    assert_raises(ActiveRecord::StatementInvalid) { post(app: @app, key: nil) { lose_connection } }
    assert_empty @events
  ensure
    Item.connection_pool.disconnect!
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
