# What the gem adds to the requests, controllers, views and middleware stack of Rails.
require 'pg_idempotency/controller_exchange'
require 'pg_idempotency/form'
require 'pg_idempotency/options'
require 'pg_idempotency/unprotected_writes/missed_routes'

class PgIdempotency
  # The callbacks of a controller with the line idempotent.
  module Callbacks
    # Keeps rescue_from from handling an error of the handler twice. It has seen the error once
    # already, because the response that it makes has to be stored.
    def rescue_with_handler(error)
      return error if @_idempotency&.send_stored_response_despite(error)
      return super unless error.equal?(@_idempotency&.offered_error)

      error if @_idempotency.send_rescued_response
    end

    private

    # A callback above the line idempotent can rescue the handler's error, which then never comes
    # back to rescue_with_handler. Only this method ends after all callbacks.
    def process_action(*)
      super.tap { @_idempotency&.send_stored_response_despite(nil) }
    end
    ruby2_keywords :process_action

    def claim_idempotency_key(&rest)
      @_idempotency = ControllerExchange.new(self, idempotency_options, &rest)
      @_idempotency.run
    end

    # This callback is empty. It exists because Rails halts the chain after a before_action if there
    # is a response.
    def idempotency_response = nil

    # Without this callback, a second yield could resume after a conditional around_action, and so
    # skip the halt.
    def after_idempotency_response = yield
  end

  # Extends the classes of controllers.
  module Controller
    # Claims the key at this point among the callbacks, so put the line after those that
    # authenticate. It takes the options of the middleware, and all functions except on_event run in
    # the controller:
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

    # Declares actions that run in steps, and so need a key. Takes the options of before_action:
    #
    #   in_steps only: :create
    def in_steps(**options)
      before_action(**options) { request.idempotency&.in_steps }
    end
  end

  if defined?(::Rails::Railtie)
    class Railtie < ::Rails::Railtie
      initializer('pg_idempotency.missed_routes') do |app|
        app.config.middleware.unshift(MissedRoutes)
      end
    end
  end
end

ActiveSupport.on_load(:action_dispatch_request) do
  define_method(:idempotency) { get_header('idempotency') }
end
ActiveSupport.on_load(:action_controller) { extend PgIdempotency::Controller }
ActiveSupport.on_load(:action_view) { include PgIdempotency::Field }
