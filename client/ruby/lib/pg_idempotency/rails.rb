# The methods that requests, controllers and views of Rails get.
require 'pg_idempotency/form'

class PgIdempotency
  # Extends the classes of controllers.
  module Controller
    # These actions run in steps, and need a key. It takes the options of before_action:
    #
    #   in_steps only: :create
    def in_steps(**options)
      before_action(**options) { request.idempotency&.in_steps }
    end
  end
end

ActiveSupport.on_load(:action_dispatch_request) do
  define_method(:idempotency) { get_header('idempotency') }
end
ActiveSupport.on_load(:action_controller) { extend PgIdempotency::Controller }
ActiveSupport.on_load(:action_view) { include PgIdempotency::Field }
