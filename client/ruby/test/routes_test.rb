# The options routes, tenant and header.
require_relative 'test_helper'

class RoutesTest < RequestTest
  VECTORS = JSON.parse(File.read(File.join(Server::ROOT, 'tests/vectors/routes.json')))

  def test_patterns_match_as_the_vectors_say
    VECTORS['matches'].each do |vector|
      assert_equal vector['matches'], excludes?(*vector.values_at('pattern', 'method', 'target')),
                   vector.inspect
    end
  end

  def test_patterns_match_below_a_prefix_as_the_vectors_say
    VECTORS['prefixed'].each do |vector|
      matches = excludes?(*vector.values_at('pattern', 'method', 'target'),
                          'SCRIPT_NAME' => vector['prefix'])
      assert_equal vector['matches'], matches, vector.inspect
    end
  end

  def test_a_pattern_for_an_engine_matches_below_the_prefix_of_its_application
    prefixes = { 'ORIGINAL_SCRIPT_NAME' => '/app', 'SCRIPT_NAME' => '/app/blog' }
    matching = %w[/app/blog/posts /blog/posts /posts /app/posts].select do |pattern|
      excludes?(pattern, 'POST', '/app/blog/posts.json', prefixes)
    end
    assert_equal %w[/app/blog/posts /blog/posts /posts], matching
  end

  def test_a_pattern_also_matches_with_a_format
    assert_equal([true, true, false], %w[/items.json /items.json/ /items.json/1].map do |path|
      excludes?('/items', 'POST', path)
    end)
  end

  def test_a_pattern_has_the_whole_path_of_a_mounted_application
    app = routes_with(routes: { '/shop/items' => { key_required: true } })
    assert_equal 400, post(app: app, key: nil, env: { script_name: '/shop' }).status
  end

  def test_an_invalid_pattern_is_an_error_at_the_start
    (VECTORS['invalid'] + [:items, /items/]).each do |pattern|
      assert_invalid(pattern, exclude: true)
    end
  end

  def test_an_invalid_rule_is_an_error_at_the_start
    [{ excluded: true }, { exclude: 'yes' }, { ttl: 30 }, { ttl: '' }, { ttl: -1.day },
     { ignored_fields: '/a' }, { ignored_fields: ['a'] }, { ignored_fields: [1] },
     true].each { |rules| assert_invalid('/items', rules) }
  end

  def test_a_later_pattern_overrides_rule_by_rule
    app = routes_with(
      routes: { '/**' => { exclude: true, key_required: true }, '/items' => { exclude: false } }
    )
    assert_equal 400, post(app: app, key: nil).status
  end

  def test_an_excluded_route_ignores_the_key_and_the_principal
    app = routes_with(routes: { '/items' => { exclude: true } }, principal: ->(_env) { flunk })
    response = post(app: app) do
      render plain: [request.idempotency.attempt, Item.connection.open_transactions].join(' ')
    end
    assert_equal ['0 0', [], ''], [response.body, stored_keys, log]
  end

  def test_each_step_of_an_excluded_route_runs_in_its_own_transaction
    seen = []
    response = post('/payments', app: with_rules(exclude: true)) do
      ignoring { step('undone') { add('a') && raise(IOError) } }
      value = step('kept') do
        request.idempotency.on_commit { seen << Item.connection.open_transactions }
        { name: add('b').name }
      end
      seen << value << request.idempotency.key('charge').size
    end
    assert_outcome 201, %w[b], response
    assert_equal [[0, { 'name' => 'b' }, 36], []], [seen, stored_keys]
  end

  def test_steps_need_no_key_and_no_user_in_a_controller_whose_routes_are_excluded
    controller = Class.new(ItemsController) do
      def self.name = 'ExcludedController'
      idempotent principal: -> {}, atomic: false, routes: { '/**' => { exclude: true } }
      in_steps
    end
    response = post(app: controller.action(:create), key: nil) do
      request.idempotency.step('reserve') { add('a') }
    end
    assert_outcome 201, %w[a], response
  end

  def test_a_required_key_is_not_required_without_a_principal
    app = with_rules(key_required: true)
    assert_outcome 400, [], post(app: app, key: nil) { add('a') }
    assert_outcome 201, %w[a], post(app: app, key: nil, user: nil) { add('a') }
  end

  def test_a_ttl_can_be_a_duration
    post(app: with_rules(ttl: 30.days))
    assert_equal %w[30], observe(
      'SELECT round(extract(epoch FROM expires_at - created_at) / 86400) FROM idempotency_keys'
    )
  end

  def test_a_one_time_secret_is_not_stored
    key = new_key
    app = with_rules(one_time_secret: true)
    assert_equal([201, 409], Array.new(2) { post(app: app, key: key).status })
  end

  def test_a_key_from_before_ignored_fields_is_replayed
    request = { key: new_key,
                env: { input: '{"a": 1, "sent_at": 2}', 'CONTENT_TYPE' => 'application/json' } }
    post(**request)
    assert_equal 'true',
                 post(app: with_rules(ignored_fields: ['/sent_at']), **request)['Idempotent-Replay']
  end

  def test_a_step_from_before_ignored_fields_is_not_repeated
    key = new_key
    runs = []
    statuses = [{}, { ignored_fields: ['/at'] }].map do |rules|
      env = { input: '{"at": 1}', 'CONTENT_TYPE' => 'application/json' }
      post('/payments', app: with_rules(rules), key: key, env: env) do
        step(:only) { runs.push('step').size }
        head(runs.push('handler').size > 2 ? :created : :service_unavailable)
      end.status
    end
    assert_equal [[503, 201], %w[step handler handler]], [statuses, runs]
  end

  def test_single_attempt_is_accepted_and_changes_nothing
    [true, false].each do |choice|
      runs = 0
      response = post(app: with_rules(single_attempt: choice)) do
        (runs += 1) && fail_with('serialization_failure')
      end
      assert_equal [503, 1], [response.status, runs]
    end
  end

  def test_by_default_an_error_keeps_its_write_and_any_text_is_a_key
    app = PgIdempotency.new(Shop.routes, principal: ->(_env) { 42 })
    responses = Array.new(2) { post(key: 'order-1', app: app) { add('a') && head(:forbidden) } }
    assert_outcome 403, %w[a], responses.first
    assert_equal 'true', responses.last['Idempotent-Replay']
  end

  def test_a_required_key_without_a_user_is_refused_and_logged_once
    app = with_rules(key_required: true)
    2.times { assert_outcome 401, [], post(app: app, user: nil) { add('a') } }
    assert_equal 1, log.scan(%r{POST /items .*guest.*exclude}).size
    assert_outcome 201, %w[a], post(app: app, user: nil, key: nil) { add('a') }
  end

  def test_a_tenant_that_is_a_record_is_an_error
    error = assert_raises(TypeError) { post(app: routes_with(tenant: ->(_env) { Item.new })) }
    assert_match(/tenant returned a Item/, error.message)
  end

  def test_another_header_takes_the_place_of_the_usual_one
    key = new_key
    post(app: routes_with(header: 'X-Request-Key'), env: { 'HTTP_X_REQUEST_KEY' => key })
    post(app: routes_with(header: 'X-Request-Key'))
    assert_equal [key], stored_keys
  end

  def test_an_invalid_header_is_an_error_at_the_start
    assert_raises(ArgumentError) { rack_app(header: 'Request Key:') }
  end

  def test_an_unknown_key_format_is_an_error_at_the_start
    assert_match(/key_format has to be/,
                 assert_raises(ArgumentError) { rack_app(key_format: :any) }.message)
  end

  def test_the_rules_of_the_readme
    config = Struct.new(:middleware).new(ActionDispatch::MiddlewareStack.new)
    Struct.new(:config).new(config).instance_eval(Manual.example('rails-middleware'))
    warden = Struct.new(:user).new(Item.new(id: 7))
    assert_equal 400, post('/orders/1/payments.json', app: config.middleware.build(Shop.routes),
                                                      key: nil, env: { 'warden' => warden }).status
  end

  private

  def with_rules(rules) = routes_with(routes: { '/**' => rules })

  def excludes?(pattern, method, target, prefixes = {})
    is_excluded = true
    app = rack_app(
      routes: { pattern => { exclude: true } }, principal: ->(_env) { is_excluded = false }
    )
    app.call(Rack::MockRequest.env_for('/', method: method, 'REQUEST_URI' => target,
                                            'HTTP_IDEMPOTENCY_KEY' => new_key).merge(prefixes))
    is_excluded
  end

  def assert_invalid(pattern, rules)
    message = assert_raises(ArgumentError) { rack_app(routes: { pattern => rules }) }.message
    assert_includes message, pattern.inspect
    assert_includes message, 'key_required'
  end
end
