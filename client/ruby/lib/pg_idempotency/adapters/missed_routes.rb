# Warns if a write with a key succeeds without passing through the middleware or `idempotent`.
require 'concurrent'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/compat/routing'
require 'pg_idempotency/base/log'
require 'pg_idempotency/base/pass_counter'
require 'pg_idempotency/exchange/routes'
require 'pg_idempotency/fingerprint/body'
require 'pg_idempotency/http/form'
require 'pg_idempotency/http/request'
require 'pg_idempotency/http/response'

class PgIdempotency
  # The Railtie makes this the first middleware of the application, so that it sees every request.
  # It changes neither the request nor the response.
  class MissedRoutes
    MISSED = 'succeeded without protection, because its key never met pg_idempotency.'.freeze
    EXCLUDE = 'If the route needs no protection, give it the rule exclude: true.'.freeze
    MOVE_CALLBACK = 'A callback above the line idempotent has responded. If it writes, move it ' \
                    'below that line.'.freeze
    ADD_LINE = 'Add the line idempotent to %<controller>s or its base class, below the ' \
               'authentication.'.freeze
    ADD_MIDDLEWARE = 'If you mount a Rack application there, wrap it: mount ' \
                     "PgIdempotency.new(TheApp, **options), at: '/path'. If a middleware " \
                     'responds, put ours before it with config.middleware.insert_before ' \
                     'ThatMiddleware, PgIdempotency, **options, and exclude there the routes ' \
                     'that have the line idempotent.'.freeze
    FORMS = [Body::URLENCODED, Body::UPLOAD].freeze

    # The options header and routes from every use of the middleware or of `idempotent`. Equal
    # values are kept once, so reloading a controller does not make these collections grow.
    HEADERS = Concurrent::Set.new
    ROUTES = Concurrent::Map.new

    # If the option routes is a function, we do not record it, because the function may work only in
    # the controller that has declared it.
    def self.declare(options)
      HEADERS << options.header
      ROUTES[options.routes.definition] = options.routes if options.routes.is_a?(Routes)
    end

    def initialize(app)
      @app = app
    end

    def call(env)
      return @app.call(env) if SAFE_METHODS.include?(env['REQUEST_METHOD'])

      passes = PassCounter.of(env)
      response = @app.call(env)
      if passes.count.zero? && key?(env) && write?(env, response[0].to_i) && !excluded?(env)
        warn_of(env)
      end
      response
    end

    private

    # Looks for Idempotency-Key if no header is declared, because in development Rails may not have
    # loaded a controller that calls `idempotent` yet.
    def key?(env)
      headers = HEADERS.to_a.presence || [Request::USUAL_HEADER]
      headers.any? { |header| env.key?(Request.variable_of(header)) } || form_key?(env)
    end

    # Looks only at a form that the application has already parsed, so that we never read a body
    # just for a warning.
    def form_key?(env)
      fields = Compat.parsed_fields(env)
      fields&.key?(Form::FIELD) && fields[Form::FIELD].present? &&
        FORMS.include?(Rack::Request.new(env).media_type)
    end

    # Whether the request was a write that succeeded. The HTTP method is checked again, because the
    # form field _method can have turned a POST into a GET.
    def write?(env, status)
      return false if SAFE_METHODS.include?(env['REQUEST_METHOD']) || Compat.error_page?(env)
      return false if env.key?('warden.options') # Devise has refused the user

      Response.success?(status) && (status < 300 || !redirected_before_route?(env))
    end

    # Whether a redirect comes from a middleware, or in place of a protected route. Such a redirect
    # leads to a login or to another host, so the route has not run and needs no warning.
    def redirected_before_route?(env)
      Compat.path_parameters(env).empty? || protected_route?(env)
    end

    # Whether the gem may protect other requests for this path, such as those of signed-in users.
    # This request can have missed the gem because a middleware responded before the router, or
    # because a constraint chose another route.
    def protected_route?(env)
      return true if calls_idempotent?(env)

      targets = Compat::Routing.matches(env).map(&:target)
      return true if Compat.path_parameters(env).empty? && targets.any?(String)

      targets.any? { |target| protects?(target) }
    rescue StandardError, ScriptError
      true # the router refuses some paths, and a controller may fail to load
    end

    def protects?(target)
      return target.is_a?(PgIdempotency) unless target.is_a?(String)

      "#{target.camelize}Controller".safe_constantize&.private_method_defined?(:idempotency_options)
    end

    def calls_idempotent?(env) = Compat.controller(env).respond_to?(:idempotency_options, true)

    def excluded?(env)
      request = [env['REQUEST_METHOD'], Compat.sent_path(env), Compat.prefixes(env)]
      ROUTES.values.any? { |routes| routes.rules_for(*request).exclude }
    end

    # For a protected route we do not suggest the rule exclude, because that rule would remove the
    # protection along with the warning.
    def warn_of(env)
      Log.new(env).warn([MISSED, remedy(env), *(EXCLUDE unless protected_route?(env))].join(' '))
    end

    # ActionController::Metal has no callbacks, so we advise wrapping it like any Rack application.
    def remedy(env)
      return MOVE_CALLBACK if calls_idempotent?(env)

      controller = Compat.controller(env).class
      if controller.respond_to?(:idempotent)
        format(ADD_LINE, controller: controller)
      else
        ADD_MIDDLEWARE
      end
    end
  end
end
