# Warns if a write with a key succeeds, and has met neither the middleware nor the line idempotent.
require 'concurrent'
require 'pg_idempotency/compat'
require 'pg_idempotency/compat/routing'
require 'pg_idempotency/fingerprint/body'
require 'pg_idempotency/form'
require 'pg_idempotency/log'
require 'pg_idempotency/pass_counter'
require 'pg_idempotency/request'
require 'pg_idempotency/response'
require 'pg_idempotency/routes'

class PgIdempotency
  # The first middleware of a Rails application. It changes neither the request nor the response.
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

    # The headers and routes of all options that the application has passed to the gem. A reloaded
    # controller adds nothing new.
    HEADERS = Concurrent::Set.new
    ROUTES = Concurrent::Map.new

    # A function in the option routes is left out, because it may need its own controller.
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

    # Falls back to the usual header, because in development Rails may not have loaded a controller
    # with the line idempotent yet.
    def key?(env)
      headers = HEADERS.to_a.presence || [Request::USUAL_HEADER]
      headers.any? { |header| env.key?(Request.variable_of(header)) } || form_key?(env)
    end

    # Only a form that the application has parsed counts, so no body is read for this warning.
    def form_key?(env)
      fields = Compat.parsed_fields(env)
      fields&.key?(Form::FIELD) && fields[Form::FIELD].present? &&
        FORMS.include?(Rack::Request.new(env).media_type)
    end

    # The method is checked again, because the form field _method can have turned it into GET.
    def write?(env, status)
      return false if SAFE_METHODS.include?(env['REQUEST_METHOD']) || Compat.error_page?(env)
      return false if env.key?('warden.options') # Devise has refused the user

      Response.success?(status) && (status < 300 || !redirected_before_route?(env))
    end

    # A redirect from a middleware, or in place of a protected route, leads to a login or to another
    # host, and the route has not run.
    def redirected_before_route?(env)
      Compat.path_parameters(env).empty? || protected_route?(env)
    end

    # Whether other requests for this path may meet the gem, such as those of signed-in users. A
    # middleware can have responded before the router, or a constraint has chosen another route.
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

    # The rule exclude would silence the warning, but also take the protection from such a route.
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
