# Routes with atomic: false: the handler keeps its commits, and a retry does not repeat them.
require_relative 'support/own_commits'
require 'timeout'

class OwnCommitsTest < OwnCommitsCase
  class OrdersController < ItemsController
    idempotent principal: -> { 'ada' }, atomic: false
  end

  # The status, and what the retry does without a write and after one.
  { 201 => %i[replayed replayed], 409 => %i[replayed replayed], 402 => %i[ran replayed],
    307 => %i[ran replayed], 401 => %i[ran ran], 429 => %i[ran ran],
    500 => %i[ran outcome_unknown],
    503 => %i[ran outcome_unknown] }.each do |status, (after_read, after_write)|
    define_method("test_the_retry_of_a_#{status}") do
      assert_outcome(status, [], own { Item.count && render(json: {}, status: status) })
      assert_equal after_read, retried
      @key = new_key
      assert_outcome(status, %w[a], own { add('a') && render(json: {}, status: status) })
      assert_equal after_write, retried
    end
  end

  def test_an_error_page_is_stored_only_after_a_write
    own { render html: 'No', status: :bad_request }
    assert_outcome(400, %w[a], own { add('a') && render(html: 'No', status: :bad_request) })
    assert_equal :replayed, retried
  end

  def test_an_exception_goes_on_to_rails
    app = routes_with(atomic: false)
    assert_raises(IndexError) { own(app: app) { raise IndexError } }
    assert_raises(ActiveRecord::QueryCanceled) do
      own(app: app) { add('a') && fail_with('query_canceled') }
    end
    assert_equal [:outcome_unknown, %w[a]], [retried, items]
  end

  def test_a_failed_login_with_warden_is_counted_and_can_be_retried
    thrown = catch(:warden) do
      own(app: routes_with(atomic: false)) { add('failure') && throw(:warden, scope: :user) }
    end
    assert_equal [{ scope: :user }, %w[failure], :ran], [thrown, items, retried]
  end

  def test_a_concurrent_retry_waits_without_a_connection
    started, proceed = Array.new(2) { Queue.new }
    with_database(pool: 1) do
      first = in_thread { own { started.push(true) && proceed.pop && add('a') } }
      started.pop
      second = in_thread { own { add('b') } }
      Thread.pass until second.backtrace&.first&.include?('sleep') || !second.alive?
      proceed.push(true)
      assert_equal [nil, 'true', %w[a]],
                   [first.value['Idempotent-Replay'], second.value['Idempotent-Replay'], items]
    end
  end

  def test_a_concurrent_retry_gives_up_after_the_lock_timeout_even_if_the_ttl_has_passed
    with_database(variables: { lock_timeout: 50 }) do
      app = routes_with(routes: { '/own' => { atomic: false, ttl: 0.001.seconds } })
      again = -> { in_thread { sleep(0.002) && retried(app: app) }.value }
      assert_equal 'request_in_progress', own(app: app) { render plain: again.call }.body
    end
  end

  def test_a_slow_handler_commits_nothing_after_a_takeover
    take_over = method(:take_over)
    response = own { take_over.call && add('slow') }
    assert_outcome(500, %w[retry], response)
    assert_includes log, 'no longer holds its idempotency key'
    assert_equal :replayed, retried
  end

  [400, 401].each do |status|
    define_method("test_work_after_a_#{status}_goes_on") do
      assert_equal [:written, %w[late]], [late_write_after(status) { retried }, items]
    end
  end

  def test_a_timeout_in_a_statement_leaves_no_transaction_open
    Item.connection
    assert_raises(Timeout::Error) do
      own(app: routes_with(atomic: false)) { Timeout.timeout(0.05) { sql('SELECT pg_sleep(60)') } }
    end
    Item.create!(name: 'later')
    assert_equal [%w[later], :ran], [items, retried]
  end

  def test_an_exception_that_is_not_a_standard_error_closes_the_key
    assert_raises(NotImplementedError) do
      own(app: routes_with(atomic: false)) { raise NotImplementedError }
    end
    assert_equal :ran, retried
  end

  def test_mark_effect_does_nothing_in_other_requests
    handler = proc { request.idempotency.mark_effect || head(:service_unavailable) }
    assert_equal [503, 503, []],
                 [own(key: nil, &handler).status, post(&handler).status, stored_keys]
  end

  def test_hooks_run_once_after_the_close_without_a_connection
    seen = []
    hook = lambda do
      seen << [observe('SELECT state FROM idempotency_keys'),
               !Item.connection_pool.active_connection?]
    end
    Item.connection_pool.release_connection
    2.times do
      own do
        request.idempotency.on_commit { raise 'planned' }
        Item.transaction { Item.count && request.idempotency.on_commit(&hook) }
        Item.transaction { request.idempotency.on_commit(&hook) || raise(ActiveRecord::Rollback) }
        render html: 'A page without a write'
      end
    end
    assert_equal [[%w[completed], true]], seen
    assert_includes log, 'on_commit failed. RuntimeError: planned'
  end

  def test_guests_and_tenants_have_keys_of_their_own
    app = routes_with(
      atomic: false, guest: ->(env) { env['test.guest'] }, tenant: ->(env) { env['test.tenant'] }
    )
    outcomes = [%w[a x], %w[b x], %w[a y], %w[a x]].map do |guest, tenant|
      retried(app: app, user: nil, env: { 'test.guest' => guest, 'test.tenant' => tenant })
    end
    assert_equal %i[ran ran ran replayed], outcomes
  end

  def test_a_form_can_be_corrected_and_has_one_effect
    send_form = lambda do |name, &handler|
      own(key: nil, env: { params: { idempotency_key: @key, name: name } }, &handler)
    end
    send_form.call('') { render html: 'Name is missing' }
    responses = Array.new(2) do
      send_form.call('a') { add(params[:name]) && redirect_to('/thanks', status: :see_other) }
    end
    assert_equal [[303, 303], %w[a]], [responses.map(&:status), items]
    assert_includes send_form.call('b').body, 'You have already sent this form'
  end

  def test_events
    events = []
    app = routes_with(atomic: false, on_event: ->(event) { events << [event.kind, event.status] })
    own(app: app) { head :service_unavailable }
    2.times { own(app: app) }
    assert_equal [[:started, nil], [:not_stored, 503], [:started, nil], [:stored, 201],
                  [:replayed, 201]], events
  end

  def test_the_line_of_the_readme
    config = Struct.new(:middleware).new(ActionDispatch::MiddlewareStack.new)
    Struct.new(:config).new(config).instance_eval(Manual.example('rails-middleware'))
    app = config.middleware.build(->(_env) { Item.create!(name: 'a') && [500, {}, []] })
    env = { 'warden' => Struct.new(:user).new(Item.new(id: 7)) }
    assert_equal [500, 409],
                 Array.new(2) { post('/checkout/pay', key: @key, app: app, env: env).status }
  end

  def test_a_listed_500_frees_the_key_after_a_timeout
    app = routes_with(atomic: false, routes: { '/own' => { temporary_statuses: [500] } })
    assert_raises(Interrupt) { own(app: app) { add('a') && raise(Interrupt) } }
    assert_equal :ran, retried(app: app)
  end

  def test_atomic_has_to_be_a_boolean
    assert_raises(ArgumentError) { rack_app(atomic: nil) }
    assert_raises(ArgumentError) { rack_app(routes: { '/own' => { atomic: 'no' } }) }
  end

  def test_a_request_without_a_key_is_left_alone
    assert_raises(ActiveRecord::ActiveRecordError) do
      own(key: nil, app: routes_with(atomic: false)) { lose_connection }
    end
  end

  def test_steps_are_refused_before_any_work
    assert_outcome(500, [], post('/own/payments') { add('a') })
    assert_includes log, 'atomic: true'
  end

  def test_a_controller_keeps_its_commits
    app = OrdersController.action(:create)
    assert_outcome(409, %w[a], own(app: app) { add('a') && raise(ItemsController::SoldOut) })
    assert_equal :replayed, retried(app: app)
  end

  def test_a_controller_can_stream
    app = OrdersController.action(:create)
    bodies = Array.new(2) do
      own(app: app) { add('a') && (self.response_body = %w[one two].each) }.body
    end
    assert_equal [%w[onetwo onetwo], %w[a]], [bodies, items]
  end

  def test_the_transaction_around_a_test_takes_the_key_along
    Item.connection.begin_transaction(joinable: false)
    outcomes = [proc { Item.count }, proc { add('a') },
                proc { request.idempotency.mark_effect }].map do |handler|
      @key = new_key
      retry_after_failure(&handler)
    end
    @key = new_key
    assert_equal %i[ran outcome_unknown outcome_unknown ran replayed], outcomes + [retried, retried]
    assert_equal [[], []], [items, stored_keys]
  ensure
    Item.connection.rollback_transaction
  end

  private

  # The handler responds, and a thread of it writes after the block.
  def late_write_after(status)
    proceed = Queue.new
    start = method(:in_thread)
    late = nil
    own do
      late = start.call do
        proceed.pop && add('late') && :written
      rescue ActiveRecord::StatementInvalid
        :refused
      end
      render json: {}, status: status
    end
    yield
    proceed.push(true)
    late.value
  end
end
