# A request whose key is claimed in a controller, after the callbacks that authenticate it.
require 'pg_idempotency/compat'
require 'pg_idempotency/exchange'

class PgIdempotency
  # For an Exchange, the rest of the controller is an application of Rack.
  class ControllerExchange
    RUNNING = 'pg_idempotency.controller'.freeze
    CLAIMED = 'calls idempotent, but the middleware has claimed its key before the ' \
              'authentication. Remove the middleware, or exclude this route there.'.freeze
    LIVE = 'includes ActionController::Live, which responds before the commit. Use the ' \
           'middleware for this controller, or exclude this route.'.freeze

    # The exception that rescue_from has had its chance to handle.
    attr_reader :offered_error

    # The block runs the later callbacks and the action.
    def initialize(controller, options, &rest)
      @controller = controller
      @request = controller.request
      @env = @request.env
      @options = options.dup
      %i[principal guest tenant action routes].each { |name| @options[name] = in_controller(options[name]) }
      @rest = rest
      @path_parameters = @request.path_parameters.deep_dup
      @headers = controller.response.headers.to_hash.deep_dup
      @has_run = false
      @has_returned = false # whether the first controller has come to its end, and nothing replaced it
      @offered_error = nil
    end

    def run
      return @rest.call if SAFE_METHODS.include?(@env['REQUEST_METHOD']) || @env[RUNNING]

      refuse(CLAIMED) if claimed?
      response = exchange
      return if response == :rendered
      return stream(*response) if response.is_a?(Array)

      respond_with(response)
      # The next callback sees the response and halts, so Rails skips each after_action above ours.
      @rest.call unless @has_returned && response.from_handler?
    end

    # Errors show it, and the environment has secrets.
    def inspect = "#<#{self.class}>"

    private

    def claimed? = @env['idempotency']&.attempt&.positive?
    def refuse(reason) = raise(Refused, "#{Log.new(@env).route} #{reason}")

    def in_controller(option)
      return option unless option.is_a?(Proc)

      ->(env) { @controller.instance_exec(*(option.arity.zero? ? [] : [env]), &option) }
    end

    def exchange
      @env[RUNNING] = true
      Exchange.new(->(_env) { claimed? ? attempt : without_key }, @env, @options).respond
    rescue StandardError, Halt
      clear_response(@headers) if claimed? # rescue_from can then render
      raise
    ensure
      @env.delete(RUNNING)
      @env['idempotency'] = Context.new(@options)
      @request.path_parameters = @path_parameters unless @env.key?(Compat::PATH_PARAMETERS)
    end

    def live? = @controller.is_a?(ActionController::Live)

    # The controller keeps the response that it has made.
    def without_key
      @rest.call
      :rendered
    end

    def attempt
      refuse(LIVE) if live?
      @has_run ? in_new_controller : in_first_controller
    rescue StandardError => e
      @offered_error = e unless live?
      raise
    end

    def in_first_controller
      @has_run = true
      begin
        @rest.call
        @has_returned = true
      rescue StandardError => e
        @controller.rescue_with_handler(e) or raise
      end
      @controller.response.to_a
    end

    # The first one has records and other state from an attempt that was rolled back.
    def in_new_controller
      @has_returned = false
      request = ActionDispatch::Request.new(@env)
      request.path_parameters = @path_parameters.deep_dup
      type = @controller.class
      type.new.dispatch(@controller.action_name, request, type.make_response!(request))
    end

    def respond_with(response)
      status, headers, body = response.to_a
      clear_response(response.from_handler? ? {} : @headers)
      fill_response(status, headers, body.first)
    end

    # With own commits, the key is closed at the end of this body.
    def stream(status, headers, body)
      clear_response({})
      fill_response(status, headers, body)
      @rest.call unless @has_returned
    end

    def fill_response(status, headers, body)
      @controller.status = status
      headers.each { |name, value| @controller.response.set_header(name, value) }
      @controller.response_body = body
    end

    # With Live, another thread waits for the response that the controller has now.
    def clear_response(headers)
      Compat.replace_response(@controller, headers) unless live?
    end
  end
end
