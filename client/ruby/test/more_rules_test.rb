# The rule replay_cookies with the cookie jar and the session, invalid lists,
# and rules from a function.
require_relative 'test_helper'

class MoreRulesTest < RequestTest
  class GraphqlController < ItemsController
    idempotent principal: -> { 'ada' }, atomic: true,
               routes: -> { { atomic: false } if params[:operation] == 'Checkout' }
  end

  def setup
    super
    @key = new_key
  end

  { one_transaction: true, own_commits: false }.each do |guarantee, atomic|
    define_method("test_a_retry_gets_only_the_named_cookies_with_#{guarantee}") do
      app = shop(atomic: atomic, replay_cookies: %w[basket theme old])
      first = send_to(app, env: { 'HTTP_COOKIE' => 'old=1' }) do
        cookies[:basket] = { value: 'a b', httponly: true }
        cookies[:login] = 'hush'
        cookies.delete(:old)
        response.set_cookie('theme', 'dark')
        response.set_cookie('token', 'hush')
      end
      assert_equal [5, cookies_of(first).grep_v(/hush/)],
                   [cookies_of(first).size, cookies_of(send_to(app))]
    end

    define_method("test_no_cookie_is_readable_for_the_server_with_#{guarantee}") do
      app = shop(atomic: atomic, replay_cookies: %w[basket])
      text = logging_statements do
        send_to(app) { response.set_cookie('token', 'hush') && (cookies[:basket] = 'seven') }
        send_to(app, key: new_key) do
          request.idempotency.one_time_secret && (cookies[:basket] = 'hush')
        end
      end
      assert_includes text, 'idempotency_close'
      refute_match(/basket=seven|hush|#{'seven'.unpack1('H*')}|#{'hush'.unpack1('H*')}/, text)
    end

    define_method("test_a_retry_can_get_the_session_with_#{guarantee}") do
      app = shop(atomic: atomic, replay_cookies: %w[session])
      send_to(app) { session[:basket] = 7 }
      cookie = cookies_of(send_to(app)).first[/[^;]*/]
      assert_equal('7', send_to(app, key: nil, env: { 'HTTP_COOKIE' => cookie }) do
        render plain: session[:basket]
      end.body)
    end

    { cookie: proc { cookies[:basket] = '7' },
      session: proc { session[:basket] = 7 } }.each do |place, handler|
      define_method("test_the_log_names_the_#{place}_of_a_user_with_#{guarantee}") do
        send_to(shop(atomic: atomic, replay_cookies: %w[theme])) do
          cookies[:theme] = 'dark'
          instance_exec(&handler)
        end
        assert_includes log, %(a replay lacks the cookie "#{place == :cookie ? :basket : place}".)
      end

      define_method("test_the_log_warns_about_the_#{place}_of_a_guest_with_#{guarantee}") do
        send_to(shop(atomic: atomic), key: new_key) do
          request.idempotency.one_time_secret && instance_exec(&handler)
        end
        send_to(shop(atomic: atomic), key: new_key, user: nil)
        send_to(shop(atomic: atomic), key: new_key, user: nil) do
          instance_exec(&handler) && head(:unauthorized)
        end
        send_to(shop(atomic: atomic, replay_cookies: []), key: new_key, user: nil, &handler)
        refute_includes log, 'replay_cookies'
        2.times { send_to(shop(atomic: atomic), key: new_key, user: nil, &handler) }
        assert_equal 1, log.scan('replay_cookies').size
      end
    end

    define_method("test_cookies_of_earlier_callbacks_get_no_warning_with_#{guarantee}") do
      controller = Class.new(ItemsController) do
        def self.name = 'VisitsController'
        before_action { (cookies[:visit] = '1') && response.set_cookie('seen', '1') }
        idempotent principal: -> { 42 }, atomic: atomic
      end
      app = ->(env) { controller.action(:create).call(Shop.env_config.merge(env)) }
      send_to(app, key: new_key) { add('a') }
      refute_includes log, 'cookie'
      send_to(app, key: new_key) { add('b') && response.set_cookie('login', 'hush') }
      assert_includes log, 'a replay lacks the cookie "login".'
    end

    define_method("test_a_cookie_with_a_malformed_name_fails_no_request_with_#{guarantee}") do
      response = send_to(shop(atomic: atomic)) { add('a') && (headers['Set-Cookie'] = '%zz=1') }
      assert_outcome 201, %w[a], response
    end
  end

  def test_invalid_rules_are_errors_at_the_start
    [{ temporary_statuses: 409 }, { temporary_statuses: [200] }, { temporary_statuses: [600] },
     { temporary_statuses: ['409'] }, { replay_cookies: 'basket' }, { replay_cookies: [''] },
     { replay_cookies: [1] }].each do |rules|
      assert_includes assert_raises(ArgumentError) { shop(**rules) }.message,
                      "#{rules.keys.first} has to be"
    end
  end

  def test_a_function_can_read_the_body_and_choose_the_rules
    app = routes_with(routes: ->(env) { { atomic: false } if env['rack.input'].read == 'Checkout' })
    %w[Checkout Rename].each do |operation|
      post(app: app, env: { input: operation, 'CONTENT_TYPE' => 'text/plain' }) do
        add(request.body.read) && head(:conflict)
      end
    end
    assert_equal %w[Checkout], items
  end

  def test_the_function_of_a_controller_runs_in_it
    %w[Checkout Rename].each do |operation|
      post("/graphql?operation=#{operation}", app: GraphqlController.action(:create)) do
        add(operation) && head(:conflict)
      end
    end
    assert_equal %w[Checkout], items
  end

  def test_invalid_rules_of_a_function_are_an_error_before_any_work
    error = assert_raises(ArgumentError) do
      post(app: routes_with(routes: ->(_env) { { atomik: false } })) { add('a') }
    end
    assert_equal [true, []], [error.message.include?('atomik is not a rule'), items]
  end

  private

  def shop(**rules)
    keyed = routes_with(guest: ->(_env) { 'visitor' }, routes: { '/**' => rules })
    stack = ActionDispatch::Cookies.new(
      ActionDispatch::Session::CookieStore.new(keyed, key: 'session')
    )
    ->(env) { stack.call(Shop.env_config.merge(env)) }
  end

  def send_to(app, key: @key, **options, &handler) = post(app: app, key: key, **options, &handler)

  def cookies_of(response)
    Array(response['Set-Cookie']).flat_map { |header| header.split("\n") }.sort
  end
end
