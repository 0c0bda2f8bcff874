# The log names a route as a pattern of the option routes has to name it.
require_relative 'test_helper'

class RouteNamesTest < RequestTest
  RACK_APP = ->(_env) { [201, {}, []] }

  class LineController < ItemsController
    idempotent principal: -> {}, atomic: false, action: -> { 'orders.create' }
  end

  class Blog < Rails::Engine
    routes.draw { post 'posts/:slug', to: 'route_names_test/line#create' }
  end

  class Site < Rails::Engine
    routes.draw do
      scope controller: 'route_names_test/line', action: 'create' do
        post ':page', constraints: ->(_request) { false }
        post 'orders', defaults: { kind: 'orders' }
        post 'orders/:order_id/lines/:id'
        post '(:locale)/carts(/:id)', defaults: { locale: 'en' }
        post 'people/@:name'
        post 'files/*path'
      end
      mount Blog, at: ':account/blog'
      mount RACK_APP, at: 'api'
    end
  end

  # The name of each route, with paths that lead to it.
  NAMES = {
    'POST /orders' => %w[/orders /orders.json /orders/ /orders?a=1],
    'POST /orders/:order_id/lines/:id' => %w[/orders/1/lines/2 /orders/lines/lines/orders
                                             /orders/a%20b/lines/%C3%A4.json],
    'POST /carts' => %w[/carts],
    'POST /:locale/carts/:id' => %w[/de/carts/mine /en/carts/7],
    'POST /people/:name' => %w[/people/@a /people/@b],
    'POST /files/**' => %w[/files/a /files/a/b.txt],
    'POST /:account/blog/posts/:slug' => %w[/north/blog/posts/first /south/blog/posts/second],
    'POST /api/orders/*' => %W[/api/orders/1 /api/orders/2.json /api/orders/enable-2fa
                               /api/orders/#{'x' * 20}]
  }.freeze

  NAMES.each do |name, paths|
    ['', '/shop'].each do |prefix|
      expected = name.sub(' ', " #{prefix}")

      define_method("test_#{expected}_has_one_name_before_and_after_the_router") do
        paths.each do |path|
          env = environment(path, prefix)
          before = Internal::Log.new(env).route
          assert_equal 201, Site.call(env).first
          assert_equal [expected] * 2, [before, Internal::Log.new(env).route], path
        end
      end

      define_method("test_the_logged_name_of_#{expected}_works_as_a_rule") do
        paths.each do |path|
          PgIdempotency.new(Site, principal: ->(_env) {}, atomic: false).call(
            environment(path, prefix)
          )
        end
        names = log.scan(/^(.*) got an Idempotency-Key/).flatten
        assert_equal [expected], names
        paths.each { |path| assert requires_key?(names.first, environment(path, prefix)), path }
      end
    end
  end

  def test_a_path_that_a_middleware_has_rewritten_is_named_as_the_client_sent_it
    env = environment('/orders', '').merge('REQUEST_URI' => '/old/7/purchases')
    assert_equal 'POST /old/*/purchases', Internal::Log.new(env).route
  end

  def test_a_prefix_that_a_middleware_has_moved_keeps_the_route
    env = environment('/people/@a', '/12').merge(Site.routes.env_key => '')
    assert_equal 'POST /*/people/:name', Internal::Log.new(env).route
  end

  def test_a_star_in_an_unknown_path_gives_a_valid_pattern
    env = environment('/a*b/c/d', '')
    assert requires_key?(Internal::Log.new(env).route, env)
  end

  def test_a_path_that_is_no_valid_text_has_a_name
    env = environment('/', '').merge(
      'PATH_INFO' => "/no/such/\xFF".b, 'REQUEST_URI' => "/no/such/\xFF".b
    )
    assert_match %r{\APOST /no/such/}, Internal::Log.new(env).route
  end

  private

  # As the middleware of a Rails application gets it.
  def environment(path, prefix)
    request = { method: 'POST', script_name: prefix, 'REQUEST_URI' => prefix + path,
                'HTTP_IDEMPOTENCY_KEY' => new_key }
    rails = { 'action_dispatch.routes' => Site.routes, Site.routes.env_key => prefix }
    Shop.env_config.merge(Rack::MockRequest.env_for(path, request), rails)
  end

  def requires_key?(pattern, env)
    app = PgIdempotency.new(
      RACK_APP, principal: ->(_env) { 42 }, routes: { pattern => { key_required: true } }
    )
    app.call(env.except('HTTP_IDEMPOTENCY_KEY')).first == 400
  end
end
