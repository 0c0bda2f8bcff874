# Handles a request for `idempotent`, which claims the key in the controller, after authentication.
require 'pg_idempotency/adapters/earlier_headers'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/exchange/exchange'

class PgIdempotency
  # Passes the later callbacks and the action to an Exchange, as if they were a Rack application.
  class ControllerExchange
    RUNNING = 'pg_idempotency.controller'.freeze
    CLAIMED = 'calls idempotent, but the middleware has claimed its key before the ' \
              'authentication. Remove the middleware, or exclude this route there.'.freeze
    LIVE = 'includes ActionController::Live, which responds before the commit. Use the ' \
           'middleware with atomic: false for this controller, or exclude this route.'.freeze

    INTERCEPTED = 'sends the response of rescue_from, which retries get too, although a callback ' \
                  'above the line idempotent has handled the error. To let that callback ' \
                  'respond, move it below the line.'.freeze

    # The controller has made its response without a key, and keeps it.
    Rendered = Struct.new(:status)

    # The exception that rescue_from has had its chance to handle.
    attr_reader :offered_error

    # The block runs the later callbacks and the action.
    def initialize(controller, options, &rest)
      @controller = controller
      @request = controller.request
      @env = @request.env
      @options = options.dup
      %i[principal guest tenant action routes].each do |name|
        @options[name] = in_controller(options[name])
      end
      @rest = rest
      @headers = controller.response.headers.to_hash.deep_dup
      @has_returned = false # whether the action has run to its end
      @offered_error = nil
      @is_rescued = false # whether rescue_from has made the response
      @rescued_response = nil
      @earlier_headers = nil
      @error_after_part = nil # an error of the action, after it wrote to response.stream
      @unstored_headers = {}
    end

    def run
      return @rest.call if SAFE_METHODS.include?(@env['REQUEST_METHOD'])
      return @rest.call if @env[RUNNING] # the action has called another controller

      refuse(CLAIMED) if claimed?
      response = exchange
      return if response.is_a?(Rendered)

      raise_again(response) if @is_rescued && from_handler?(response)
      respond_with(response)
      # The next callback sees the response and halts, so Rails skips each after_action above ours.
      @rest.call unless @has_returned && from_handler?(response)
    end

    # Sends the response that rescue_from has made, once offered_error has passed all callbacks.
    # Returns false if nothing has rescued the error.
    def send_rescued_response
      return false unless @rescued_response

      respond_with(@rescued_response)
      @rescued_response = nil
      true
    end

    # Sends the stored response of rescue_from if an earlier callback has stopped offered_error,
    # because the first response has to agree with its replay. error is what that callback has
    # raised instead, or nil. Returns whether the response was sent.
    def send_stored_response_despite(error)
      return false if !holds_stored_response? || error.equal?(@offered_error)
      return false unless error.nil? || error.is_a?(StandardError) # such as a timeout

      log = Log.new(@env)
      log.warn(INTERCEPTED)
      log.error("an earlier callback raised #{error.class}: #{error.message}") if error
      send_rescued_response
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class}>"

    private

    def holds_stored_response?
      !@rescued_response.nil? && (stream?(@rescued_response) || !@rescued_response.not_stored)
    end

    def claimed? = @env['idempotency']&.attempt&.positive?
    def refuse(reason) = raise(Refused, "#{Log.new(@env).route} #{reason}")

    def in_controller(option)
      return option unless option.is_a?(Proc)

      ->(env) { @controller.instance_exec(*(option.arity.zero? ? [] : [env]), &option) }
    end

    def exchange
      @env[RUNNING] = self
      rest = ->(_env) { claimed? ? with_key : without_key }
      Exchange.new(rest, @env, @options, late_user_remedy: MissingUser::MOVE_LINE).respond
    rescue StandardError, Halt
      clear_response(@headers) if claimed? # rescue_from can then render
      raise
    ensure
      @env.delete(RUNNING)
      @env['idempotency'] = Context.new(@options)
    end

    def live? = @controller.is_a?(ActionController::Live)

    def without_key
      @rest.call
      Rendered.new(@controller.response.status) # the controller may have an action named status
    end

    def with_key
      refuse(LIVE) if live?
      status, headers, body = run_action
      # After a part, rescue_from cannot change the status, which would commit half of the work.
      raise @error_after_part if @error_after_part && status < 400 && !OwnCommits::Attempt.current

      @unstored_headers = @earlier_headers.among(headers)
      [status, headers.except(*@unstored_headers.keys), body]
    rescue StandardError => e
      @offered_error = e unless live?
      raise
    end

    def run_action
      @earlier_headers = EarlierHeaders.new(@controller)
      begin
        @rest.call
        @earlier_headers.handler_returned
        @has_returned = true
      rescue StandardError => e
        @error_after_part = e if @controller.response.committed?
        @controller.rescue_with_handler(e) or raise
        @offered_error = e
        @is_rescued = true
      end
      @controller.response.to_a
    end

    # With own commits, a stream comes as a plain Rack response. The key is closed when the stream
    # ends.
    def stream?(response) = response.is_a?(Array)
    def from_handler?(response) = stream?(response) || response.from_handler?

    # Without a key, an error passes each around_action above ours before rescue_from gets it. Such
    # a callback may have a transaction to roll back, so we raise the error again, and hold the
    # response until the error has passed those callbacks.
    def raise_again(response)
      @rescued_response = response
      clear_response(@headers)
      raise @offered_error
    end

    def respond_with(response)
      status, headers, body = response.to_a
      clear_response(from_handler?(response) ? @unstored_headers : @headers)
      fill_response(status, headers, stream?(response) ? body : body.first)
    end

    def fill_response(status, headers, body)
      @controller.status = status
      headers.each { |name, value| @controller.response.set_header(name, value) }
      @controller.response_body = body
    end

    # With ActionController::Live, another thread waits for the present response, so it has to stay.
    def clear_response(headers)
      Compat.replace_response(@controller, headers) unless live?
    end
  end
end
