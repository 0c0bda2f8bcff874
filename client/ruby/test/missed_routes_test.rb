# Writes with a key that pass through neither the middleware nor the callback of `idempotent`.
require_relative 'test_helper'

class MissedRoutesTest < RequestTest
  Api = ->(_env) { [201, {}, ['{}']] }

  class BaseController < ItemsController
    before_action { instance_exec(&request.env['test.before']) if request.env['test.before'] }
    idempotent principal: -> { 42 }, atomic: false
  end

  class ApiController < ActionController::API
    def create = head(params.fetch(:status, 201).to_i)
  end

  ROUTES = ActionDispatch::Routing::RouteSet.new
  ROUTES.draw do
    post 'orders', to: 'missed_routes_test/base#create'
    match 'plain(/:id)', to: 'missed_routes_test/api#create', via: :all
    mount Api, at: 'api'
    constraints(->(request) { request.env['test.signed_in'] }) do
      post 'members/orders', to: 'missed_routes_test/base#create'
      mount PgIdempotency.new(Api, principal: ->(_env) { 42 }, atomic: false), at: 'members/api'
    end
    post 'members/*path', to: 'missed_routes_test/api#create'
  end

  def setup
    super
    forget_options
  end

  def test_a_controller_without_the_line_is_named_once
    %w[a b].each { |id| visit("/plain/#{id}") }
    assert_match(
      %r{\APOST /plain/:id .*never met.* line idempotent to MissedRoutesTest::ApiController.*exclude.*\n\z}, # rubocop:disable Layout/LineLength
      log
    )
  end

  def test_a_mounted_application_is_named
    visit('/api/orders')
    assert_match(%r{\APOST /api/orders .*never met.*mount PgIdempotency.new}, log)
  end

  def test_the_documented_line_protects_a_mounted_application
    routes = ActionDispatch::Routing::RouteSet.new
    line = File.read('client/ruby/lib/pg_idempotency.rb')[/^#   (mount .*)/, 1]
    routes.draw { instance_eval(line) }
    request = { app: routes, key: 'order-1',
                env: { 'warden' => Struct.new(:user).new(Item.new(id: 7)) } }
    assert_equal([nil, 'true'],
                 Array.new(2) { visit('/api/orders', **request)['Idempotent-Replay'] })
    refute_includes log, 'never met'
  end

  def test_a_rails_application_sees_a_middleware_that_responds_before_ours
    post('/before_the_gem')
    assert_match(%r{\APOST /before_the_gem .*never met.*insert_before}, log)
  end

  def test_the_hidden_field_of_a_form_is_a_key
    visit('/plain', key: nil, env: { params: { idempotency_key: new_key, status: 303 } })
    assert_includes log, 'never met'
  end

  def test_a_member_of_json_is_no_key
    visit('/plain', key: nil, env: { input: '{"idempotency_key": "a"}',
                                     'CONTENT_TYPE' => 'application/json' })
    assert_empty log
  end

  def test_only_the_header_that_the_application_has_chosen_is_a_key
    rack_app(header: 'X-Request-Key', atomic: false)
    visit('/plain')
    visit('/plain/1', key: nil, env: { 'HTTP_X_REQUEST_KEY' => new_key })
    assert_equal ['POST /plain/:id'], log.scan(/^POST \S+/)
  end

  def test_a_request_that_meets_the_gem_is_not_named
    visit('/orders') { add('a') }
    visit('/api/orders', app: ->(env) { rack_app(atomic: true).call(env.dup) })
    refute_includes log, 'never met'
  end

  def test_errors_reads_and_requests_without_a_key_are_not_named
    [307, 404, 422, 500].each { |status| visit("/plain?status=#{status}") }
    visit('/nowhere')
    visit('/plain', key: nil)
    visit('/plain', app: Rack::MethodOverride.new(ROUTES), env: { params: { _method: 'GET' } })
    assert_empty log
  end

  def test_a_route_that_another_controller_excludes_is_not_named
    Class.new(ItemsController) do
      idempotent principal: -> { 42 }, atomic: false,
                 routes: { 'POST /plain/:id' => { exclude: true } }
    end
    visit('/plain/1')
    assert_empty log
  end

  def test_a_redirect_to_a_login_is_not_named
    visit('/orders', env: { 'test.before' => proc { redirect_to '/login' } })
    visit('/orders', app: ->(_env) { [302, { 'location' => '/login' }, []] })
    visit('/plain?status=302', env: { 'warden.options' => {} })
    assert_empty log
  end

  def test_a_success_of_a_callback_above_the_line_is_named
    visit('/orders', env: { 'test.before' => proc { add('a') && head(:ok) } })
    assert_match(/never met.*callback above the line/, log)
    refute_includes log, 'exclude: true'
  end

  def test_a_redirect_of_the_route_for_visitors_is_not_named
    %w[orders api/orders].each { |path| visit("/members/#{path}?status=302") }
    assert_empty log
  end

  def test_a_login_page_in_place_of_a_protected_route_gets_no_advice_to_exclude_it
    visit('/members/orders?status=200')
    visit('/orders', app: ->(_env) { [200, {}, ['Sign in']] })
    assert_equal ['POST /members/orders', 'POST /orders'], log.scan(/^POST \S+/)
    refute_includes log, 'exclude: true'
  end

  def test_a_login_page_of_devise_is_not_named
    visit('/plain?status=200', env: { 'warden.options' => {} })
    assert_empty log
  end

  private

  # Other tests have passed options of all kinds to the gem in this process.
  def forget_options
    [Internal::MissedRoutes::HEADERS, Internal::MissedRoutes::ROUTES].each(&:clear)
  end

  def visit(path, app: ROUTES, env: {}, **request, &handler)
    env = { 'action_dispatch.routes' => ROUTES }.merge(env)
    post(path, app: Internal::MissedRoutes.new(app), env: env, **request, &handler)
  end
end
