# What the requests, controllers, views and middleware stack of Rails get.
require 'pg_idempotency/controller_exchange'
require 'pg_idempotency/form'
require 'pg_idempotency/missed_routes'
require 'pg_idempotency/options'

class PgIdempotency
  # The callbacks of a controller with the line idempotent.
  module Callbacks
    # rescue_from has seen an error of the handler already, because its response is stored.
    def rescue_with_handler(error)
      return super unless error.equal?(@_idempotency&.offered_error)

      error if @_idempotency.send_rescued_response
    end

    private

    def claim_idempotency_key(&rest)
      @_idempotency = ControllerExchange.new(self, idempotency_options, &rest)
      @_idempotency.run
    end

    # Rails halts after a before_action if there is a response.
    def idempotency_response = nil

    # Without it, a second yield could begin after a conditional around_action, and not halt.
    def after_idempotency_response = yield
  end

  # Extends the classes of controllers.
  module Controller
    # Claims the key here, so put it after the callbacks that authenticate. It takes the options of
    # the middleware, and its functions except for on_event run in the controller:
    #
    #   idempotent principal: -> { current_user&.id }, key_format: :text, atomic: false
    def idempotent(principal:, **options)
      checked = Options.of(principal: principal, **options)
      Log.warn_at_start(NOT_CHOSEN) unless options.key?(:atomic)
      MissedRoutes.declare(checked)
      include Callbacks
      private define_method(:idempotency_options) { checked }
      around_action :claim_idempotency_key
      before_action :idempotency_response
      around_action :after_idempotency_response
    end

    # These actions run in steps, and need a key. It takes the options of before_action:
    #
    #   in_steps only: :create
    def in_steps(**options)
      before_action(**options) { request.idempotency&.in_steps }
    end
  end

  if defined?(::Rails::Railtie)
    class Railtie < ::Rails::Railtie
      initializer('pg_idempotency.missed_routes') { |app| app.config.middleware.unshift(MissedRoutes) }
    end
  end
end

ActiveSupport.on_load(:action_dispatch_request) do
  define_method(:idempotency) { get_header('idempotency') }
end
ActiveSupport.on_load(:action_controller) { extend PgIdempotency::Controller }
ActiveSupport.on_load(:action_view) { include PgIdempotency::Field }
