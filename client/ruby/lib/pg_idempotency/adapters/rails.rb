# What the gem adds to the requests, controllers, views and middleware stack of Rails.
require 'pg_idempotency/adapters/controller_exchange'
require 'pg_idempotency/adapters/missed_routes'
require 'pg_idempotency/exchange/options'
require 'pg_idempotency/http/form'

class PgIdempotency
  # The callbacks that `idempotent` adds to a controller.
  module Callbacks
    # Keeps rescue_from from handling the same error twice. The gem calls rescue_from early, because
    # it has to store the resulting response, and then raises the error again for the earlier
    # callbacks. When the error arrives here, we send the response that already exists.
    def rescue_with_handler(error)
      return error if @_idempotency&.send_stored_response_despite(error)
      return super unless error.equal?(@_idempotency&.offered_error)

      error if @_idempotency.send_rescued_response
    end

    private

    # After an action's error, our rescue_with_handler above sends the stored response of
    # rescue_from. But the error never gets there if a callback declared before `idempotent` rescues
    # it. We then send that response here, because only process_action ends after all callbacks.
    def process_action(*)
      super.tap { @_idempotency&.send_stored_response_despite(nil) }
    end
    ruby2_keywords :process_action

    def claim_idempotency_key(&rest)
      @_idempotency = ControllerExchange.new(self, idempotency_options, &rest)
      @_idempotency.run
    end

    # This callback is empty on purpose. After each before_action, Rails halts the callback chain if
    # the controller has a response, so the action does not run after a replay or a refusal.
    def idempotency_response = nil

    # To halt the chain, claim_idempotency_key sets a response and yields, possibly for the second
    # time. That yield has to start at idempotency_response, where Rails sees the response. But if
    # the next around_action was skipped (by `only:` or `if:`), a second yield starts after it, and
    # Rails never halts. So we make this unconditional callback the next around_action.
    def after_idempotency_response = yield
  end

  # The class methods that every controller gets: `idempotent` and `in_steps`.
  module Controller
    # Adds a callback that claims the key, so call `idempotent` after the callbacks that
    # authenticate. The options are the same as for the middleware, but all functions except
    # on_event are evaluated in the controller:
    #
    #   idempotent principal: -> { current_user&.id }
    #
    # Earlier callbacks run outside of the key, and also for a replay. A replay skips later
    # callbacks and every after_action. So if a subclass authenticates, repeat the whole call after
    # its callback. With Rails 8's authentication, ask authenticated? before you read Current.user,
    # which allow_unauthenticated_access leaves unset even for a signed-in user.
    #
    # rescue_from runs inside of any around_action above this call, so a transaction in that
    # callback also rolls back what rescue_from writes. Once the response of rescue_from is stored,
    # the client gets it whatever the callback does, although Rails may log the callback's status.
    # An exception that is not a StandardError is never stored.
    def idempotent(principal:, **options)
      checked = Options.of(principal: principal, **options)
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
    #
    # Declare it after authentication, and give the route the rule atomic: true. Do not keep a
    # connection in a variable, because it can change between steps. If authentication queries the
    # database, the request holds that connection until you call
    # ActiveRecord::Base.connection_pool.release_connection. Before Rails 7.2, a query between steps
    # does that too.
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
