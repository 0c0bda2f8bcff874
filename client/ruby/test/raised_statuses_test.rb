# Exceptions that leave the controller, and that Rails turns into a status further up.
require_relative 'support/own_commits'

class RaisedStatusesTest < OwnCommitsCase
  class OverTheLimit < StandardError; end
  class NotSignedIn < StandardError; end
  class Moved < StandardError; end
  class TooSlow < Exception; end # rubocop:disable Lint/InheritException

  STATUSES = { OverTheLimit => :too_many_requests, NotSignedIn => :unauthorized,
               Moved => :see_other, TooSlow => :service_unavailable }.freeze
  ActionDispatch::ExceptionWrapper.then do |rails|
    rails.rescue_responses = rails.rescue_responses.merge(STATUSES.transform_keys(&:name))
  end

  { 429 => OverTheLimit, 401 => NotSignedIn }.each do |status, error|
    define_method("test_a_raised_#{status}_lets_the_retry_run_after_a_write") do
      assert_outcome(status, %w[a], own { add('a') && raise(error) })
      assert_equal :ran, retried
    end
  end

  def test_an_exception_in_a_view_has_the_status_of_its_cause
    response = own { add('a') && render(inline: '<% raise RaisedStatusesTest::OverTheLimit %>') }
    assert_equal [429, :ran], [response.status, retried]
  end

  def test_a_raised_404_is_not_stored_because_its_body_is_made_later
    assert_equal [404, :ran], [own { Item.find(0) }.status, retried]
  end

  def test_the_retry_of_a_raised_404_after_a_write_learns_that_status
    assert_outcome(404, %w[a], own { add('a') && Item.find(0) })
    problem = JSON.parse(own { add('b') }.body)
    assert_equal ['response_not_kept', 404], problem.values_at('code', 'first_status')
  end

  def test_an_exception_is_never_a_success
    assert_raises(Moved) { own(app: routes_with(atomic: false)) { add('a') && raise(Moved) } }
    assert_equal :outcome_unknown, retried
  end

  [[ActiveRecord::RecordNotFound, 404], [ActiveRecord::RecordNotFound, 500],
   [TooSlow, 503]].each do |error, listed|
    define_method("test_a_listed_#{listed}_frees_the_key_after_#{error.name.demodulize}") do
      app = routes_with(atomic: false, routes: { '/own' => { temporary_statuses: [listed] } })
      assert_raises(error) { own(app: app) { add('a') && raise(error) } }
      assert_equal :ran, retried(app: app)
    end
  end

  [true, false].each do |atomic|
    define_method("test_the_event_has_the_status_with_atomic_#{atomic}") do
      events = []
      app = routes_with(atomic: atomic, on_event: ->(event) { events << event })
      assert_raises(OverTheLimit) { own(app: app) { raise OverTheLimit } }
      assert_equal [:failed, 429], [events.last.kind, events.last.status]
    end
  end

  if defined?(ActionController::TooManyRequests) # Rails 8.1
    class LimitedController < ItemsController
      STORE = ActiveSupport::Cache::MemoryStore.new

      idempotent principal: -> { 42 }, atomic: false
      before_action { add(nil) }
      rate_limit to: 1, within: 1.day, store: STORE
    end

    def test_the_retry_runs_after_rate_limit
      app = LimitedController.action(:create)
      own(app: app, key: new_key)
      assert_raises(ActionController::TooManyRequests) { own(app: app) }
      LimitedController::STORE.clear
      assert_equal :ran, retried(app: app)
    end
  end
end
