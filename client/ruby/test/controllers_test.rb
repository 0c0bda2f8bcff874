# The line idempotent in a controller, without the middleware.
require_relative 'test_helper'
require 'action_controller/test_case'
require 'action_dispatch/testing/integration'
require 'timeout'

class ControllersTest < RequestTest
  class Current < ActiveSupport::CurrentAttributes
    attribute :user
  end

  class OrdersController < ItemsController
    USERS = { 'Bearer a' => 'ada', 'Bearer b' => 'bob' }.freeze

    before_action :authenticate
    after_action { request.env['test.trace'] << :outer_after }
    idempotent principal: -> { Current.user }, atomic: true,
               routes: { '/orders/required' => { key_required: true } }
    before_action { request.env['test.trace'] << :inner_before }
    around_action(if: -> { false }) { |_controller, action| action.call }
    before_action { instance_exec(&request.env['test.before']) if request.env['test.before'] }

    rescue_from(IndexError) do |error|
      request.env['test.trace'] << :rescued
      raise error
    end
    rescue_from(Internal::Refused, ActiveRecord::SerializationFailure) do |error|
      render plain: error.message, status: 500
    end

    private

    def authenticate
      headers['Access-Control-Allow-Origin'] = '*'
      Current.user = USERS[request.authorization]
      head :unauthorized unless Current.user
    end
  end

  class StepsController < OrdersController
    in_steps only: :create
  end

  class LateController < OrdersController
    before_action { Current.user = 'eve' }
    idempotent principal: ->(_env) { Current.user }, atomic: true
  end

  class LiveController < OrdersController
    include ActionController::Live
  end

  class ApiController < ActionController::API
    wrap_parameters :item, format: :json
    idempotent principal: -> { 'ada' }, atomic: true, tenant: -> { request.host }

    def create = instance_exec(&request.env['test.handler'])
  end

  ROUTES = ActionDispatch::Routing::RouteSet.new
  ROUTES.draw do
    %w[orders steps late live api].each do |name|
      match "#{name}(/:id)", to: "controllers_test/#{name}#create", via: %i[get post]
    end
  end
  STACK = ActionDispatch::Cookies.new(
    ActionDispatch::Session::CookieStore.new(ROUTES, key: 'session')
  )
  APP = ->(env) { STACK.call(Shop.env_config.merge(env)) }

  def setup
    super
    @key = new_key
    @trace = []
  end

  def test_a_retry_gets_the_first_response
    first, retried = Array.new(2) do
      order { render json: add('a'), status: :created, location: '/orders/1' }
    end
    assert_equal [201, 'true', %w[a]], [retried.status, retried['Idempotent-Replay'], items]
    assert_equal(*[first, retried].map do |one|
      [one.body, one['Content-Type'], one['Location'], one['Access-Control-Allow-Origin']]
    end)
  end

  def test_the_cache_control_of_the_action_stays
    assert_equal(['max-age=60, public'] * 2, Array.new(2) do
      order { add('a') && expires_in(60, public: true) }['Cache-Control']
    end)
  end

  def test_a_request_without_valid_credentials_gets_no_replay
    order { add('a') }
    assert_equal([401, 401], [nil, 'Bearer c'].map { |token| order(token: token).status })
  end

  def test_another_user_gets_no_replay
    order { add('a') }
    assert_outcome 201, %w[a b], order(token: 'Bearer b') { add('b') }
  end

  def test_a_replay_skips_the_other_callbacks
    2.times { order }
    assert_equal %i[inner_before outer_after], @trace
  end

  def test_a_refusal_keeps_the_headers_of_the_callbacks_above
    response = order('/orders/required', key: nil)
    assert_equal [400, 'application/problem+json', '*'], [response.status, response['Content-Type'],
                                                          response['Access-Control-Allow-Origin']]
  end

  def test_without_a_key_and_in_a_get_there_is_no_transaction
    handler = proc { render plain: Item.connection.open_transactions }
    assert_equal %w[0 0], [order(key: nil, &handler).body,
                           order(env: { 'REQUEST_METHOD' => 'GET' }, &handler).body]
    assert_equal %i[inner_before outer_after] * 2, @trace
  end

  def test_another_file_gets_no_replay_although_rails_has_parsed_the_upload
    statuses = [__FILE__, File.join(__dir__, 'all.rb')].map do |path|
      file = Rack::Multipart::UploadedFile.new(path, filename: 'list.txt')
      order(env: { params: { name: 'a', file: file } }) { add(params[:name]) }.status
    end
    assert_equal [[201, 422], ''], [statuses, log]
  end

  def test_a_conflict_that_rescue_from_handles_runs_no_callback_again
    assert_outcome(503, [], order { add('a') && fail_with('serialization_failure') })
    assert_equal %i[inner_before], @trace
  end

  def test_a_lost_connection_leaves_the_action_to_the_retry
    assert_outcome(503, [], order { add('a') && lose_connection })
    assert_outcome(201, %w[a], order { add('a') })
  end

  def test_the_response_of_rescue_from_is_stored
    order { add('a') && raise(ItemsController::SoldOut) }
    retried = order
    assert_equal [409, 'true', [], %i[inner_before]],
                 [retried.status, retried['Idempotent-Replay'], items, @trace]
  end

  def test_an_error_that_rescue_from_raises_again_is_handled_once
    assert_raises(IndexError) { order { add('a') && raise(IndexError) } }
    assert_equal [[], [], %i[inner_before rescued]], [items, stored_keys, @trace]
  end

  def test_rescue_from_can_render_an_error_of_the_commit
    assert_outcome(500, [], order { add('a') && redirect_to('/orders', status: 307) })
  end

  def test_a_later_callback_can_refuse_the_request
    assert_outcome 403, [], order(env: { 'test.before' => proc { head :forbidden } }) { add('a') }
  end

  def test_a_form_sets_its_session_flash_and_cookies_once
    browser = ActionDispatch::Integration::Session.new(APP)
    visit = lambda do |method, &handler|
      browser.process(method, '/orders', params: { idempotency_key: @key },
                                         env: environment.merge('test.handler' => handler))
      browser.response
    end
    responses = Array.new(2) do
      visit.call(:post) do
        cookies[:visits] = session[:visits] = session[:visits].to_i + 1
        add('a')
        redirect_to '/thanks', notice: 'Saved.'
      end
    end
    assert_equal([[302, true], [302, false]], responses.map do |response|
      [response.status, response.headers.key?('Set-Cookie')]
    end)
    assert_equal(
      ['Saved. 1 1', %w[a]],
      [visit.call(:get) { render plain: "#{notice} #{session[:visits]} #{cookies[:visits]}" }.body,
       items]
    )
  end

  def test_a_retry_runs_only_the_steps_that_are_left
    order('/steps') { request.idempotency.step('a') { add('a') } && head(:bad_gateway) }
    assert_outcome 201, %w[a b], order('/steps') {
      %w[a b].each { |name| request.idempotency.step(name) { add(name) } }
    }
  end

  def test_steps_need_a_key
    assert_outcome 400, [], order('/steps', key: nil) { add('a') }
  end

  def test_the_line_in_a_subclass_takes_the_place_of_the_inherited_one
    order('/late')
    assert_equal observe("SELECT idempotency_key('user', 'eve')"),
                 observe('SELECT principal_id FROM idempotency_keys')
  end

  def test_the_tenant_comes_from_the_controller
    order('/api') { head :created }
    assert_equal observe("SELECT idempotency_key('user', 'example.org', 'ada')"),
                 observe('SELECT principal_id FROM idempotency_keys')
  end

  def test_a_key_that_the_middleware_has_claimed_is_an_error
    app = PgIdempotency.new(APP, principal: ->(_env) { 'anonymous' }, atomic: true)
    response = order(app: app) { add('a') }
    assert_equal [500, [], []], [response.status, items, stored_keys]
    assert_includes response.body, 'Remove the middleware'
  end

  def test_a_live_controller_cannot_have_a_key
    response = order('/live') { add('a') }
    assert_equal [500, []], [response.status, items]
    assert_includes response.body, 'ActionController::Live'
  end

  def test_a_live_controller_sends_a_refusal
    assert_equal 400, Timeout.timeout(10) { order('/live', key: 'not a key') }.status
  end

  def test_the_functional_tests_of_an_application_get_their_kind_of_response
    test = Class.new(ActionController::TestCase) { tests OrdersController }.new('order')
    test.instance_variable_set(:@routes, ROUTES)
    test.setup_controller_request_and_response
    test.request.env.update(environment, { 'HTTP_IDEMPOTENCY_KEY' => @key })
    responses = Array.new(2) { test.post(:create) }
    assert_equal([[{}, nil], [{}, 'true']], responses.map do |response|
      [response.parsed_body, response.headers['Idempotent-Replay']]
    end)
  end

  private

  def environment(token = 'Bearer a') = { 'HTTP_AUTHORIZATION' => token, 'test.trace' => @trace }

  def order(path = '/orders', key: @key, token: 'Bearer a', app: APP, env: {}, &handler)
    app = ->(request) { APP.call(request.merge(env)) } if env['REQUEST_METHOD']
    post(path, key: key, app: app, env: environment(token).merge(env), &handler)
  end
end
