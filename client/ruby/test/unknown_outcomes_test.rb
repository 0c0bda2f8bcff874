# The event and the line in the log for an unknown outcome, beyond the conformance rules.
require_relative 'support/own_commits'

class UnknownOutcomesTest < OwnCommitsCase
  def setup
    super
    @events = []
  end

  def test_an_exception_is_one_event_that_has_the_exception
    error = assert_raises(IOError) { own(app: app) { add('a') && raise(IOError) } }
    assert_equal %i[started not_stored failed], @events.map(&:kind)
    assert_equal [[[500, 'outcome_unknown']], error], [failed_events, @events.last.error]
    assert_equal 1, lines_about_cases.size
  end

  def test_a_throw_after_a_write_is_reported
    catch(:timeout) { own(app: app) { add('a') && throw(:timeout) } }
    assert_equal [[500, 'outcome_unknown']], failed_events
  end

  def test_an_exception_that_stands_for_a_404_is_no_unknown_outcome
    assert_raises(ActiveRecord::RecordNotFound) { own(app: app) { add('a') && Item.find(0) } }
    assert_equal [[404], []], [failed_events.map(&:first), lines_about_cases]
    assert_equal :response_not_kept, retried
  end

  def test_a_key_that_cannot_be_closed_is_reported_if_it_has_a_mark
    with_failing_close { own(app: app) { add('a') } }
    assert_equal [[[201, 'outcome_unknown']], 1], [failed_events, lines_about_cases.size]
  end

  def test_a_key_that_cannot_be_closed_is_no_unknown_outcome_without_a_mark
    with_failing_close { own(app: app) }
    assert_equal [[nil], []], [failed_events.map(&:first), lines_about_cases]
  end

  def test_the_line_quotes_and_shortens_what_a_client_has_chosen
    env = { 'HTTP_CORRELATION_ID' => 'c' * 900 }
    own(app: app(tenant: ->(_env) { 't' * 900 }), user: "4\"\n2", env: env) do
      add('a') && head(:bad_gateway)
    end
    assert_match(/, key #{@key}, user "4\\"\\n2", tenant "t{200}" \(Correlation-Id c{200}\)$/, log)
  end

  private

  def app(**options) = routes_with(atomic: false, on_event: @events.method(:push), **options)
  def lines_about_cases = log.lines.grep(/unknown outcome/)

  def failed_events
    @events.select { |event| event.kind == :failed }.map { |event| [event.status, event.detail] }
  end

  def with_failing_close
    OBSERVER.exec('ALTER TABLE idempotency_keys ADD CONSTRAINT planned ' \
                  'CHECK (abs(response_status) <> 201) NOT VALID')
    yield
  ensure
    OBSERVER.exec('ALTER TABLE idempotency_keys DROP CONSTRAINT planned')
  end
end
