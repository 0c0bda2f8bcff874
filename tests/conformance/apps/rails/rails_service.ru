# The orders API on Rails. Started by tests/conformance/run.sh with puma. DATABASE_URL names the database.
require 'rails'
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

# An error response (RFC 9457).
class Problem < StandardError
  attr_reader :status, :code

  def initialize(status, code, detail)
    super(detail)
    @status = status
    @code = code
  end

  def response(env)
    document = { type: 'about:blank', title: Rack::Utils::HTTP_STATUS_CODES[status], status: status, detail: message, code: code,
                 correlation_id: env['HTTP_CORRELATION_ID'] }
    [status, { 'Content-Type' => 'application/problem+json' }, [document.to_json]]
  end
end

# Does what a proxy and the authentication of an application do.
class Gateway
  BODY_MAX = 2**20
  TOO_LARGE = Problem.new(413, 'content_too_large', 'The body is too large.')
  UNAUTHORIZED = Problem.new(401, 'unauthorized', 'Send Authorization: Bearer with the id of a principal.')

  def initialize(app)
    @app = app
  end

  def call(env)
    env['HTTP_CORRELATION_ID'] ||= SecureRandom.uuid
    id = env['HTTP_AUTHORIZATION'].to_s[/\Abearer +(.*)/i, 1]
    # If the request kept this connection, its loss would be a 503 and not another attempt.
    env['user'] = Principal.connection_pool.with_connection { Principal.find_by(id: id) }
    response = refusal(env)&.response(env) || @app.call(env)
    response[1]['Correlation-Id'] = env['HTTP_CORRELATION_ID']
    response
  end

  private

  def refusal(env)
    return TOO_LARGE if env['CONTENT_LENGTH'].to_i > BODY_MAX

    UNAUTHORIZED if env['user'].nil? && env['PATH_INFO'] != '/health'
  end
end

# The pages of errors that no controller has rescued.
PROBLEMS = {
  '/400' => Problem.new(400, 'invalid_json', 'The body is not JSON.'),
  '/404' => Problem.new(404, 'not_found', 'There is nothing at this path.')
}.freeze

class Orders < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.secret_key_base = 'tests'
  config.logger = Logger.new($stdout)
  config.log_level = :warn
  config.exceptions_app = ->(env) { PROBLEMS.fetch(env['PATH_INFO']) { Problem.new(500, 'internal_error', 'This is a bug.') }.response(env) }
  config.middleware.insert_after ActionDispatch::Executor, Gateway
  config.middleware.use PgIdempotency, principal: ->(env) { env['user'].id unless env['PATH_INFO'] == '/api/v1/notes' }
end

class Principal < ActiveRecord::Base
end

class Order < ActiveRecord::Base
  def document = { id: id, version: version, sku: sku, quantity: quantity }
end

class Token < ActiveRecord::Base
end

class Note < ActiveRecord::Base
end

class ApplicationController < ActionController::API
  rescue_from Problem do |problem|
    self.status, more, self.response_body = problem.response(request.env)
    headers.update(more)
  end

  def user = request.env['user']
  def health = render(json: { status: 'ok' })
end

class OrdersController < ApplicationController
  def index = render(json: { orders: own.order(:created_at, :id).map(&:document) })

  def create
    name, value = request.headers['Demo-Behaviour'].to_s.split('=')
    behave(name, value) if name == 'status' && value.start_with?('3') # after a write, it would be a 500
    Order.transaction do
      order = own.create!(values)
      behave(name, value)
      render json: order.document, status: :created
    end
  end

  def update
    version = request.headers['If-Match'] or raise Problem.new(428, 'precondition_required', "Send If-Match with the order's ETag.")
    Order.transaction do
      order = find
      raise Problem.new(412, 'precondition_failed', 'The order has another version.') unless ['*', %("#{order.version}")].include?(version)

      order.update!(version: order.version + 1, **values)
      render json: order.document
    end
  end

  def destroy
    find.destroy!
    head :no_content
  end

  private

  def own = Order.where(principal_id: user.id)
  def find = own.lock.find_by(id: params[:id]) || raise(Problem.new(404, 'not_found', 'There is no such order of yours.'))

  def values
    sku, quantity = params.values_at(:sku, :quantity)
    return { sku: sku, quantity: quantity } if sku.is_a?(String) && sku.present? && quantity.is_a?(Numeric) && quantity >= 1

    raise Problem.new(400, 'validation_failed', 'Send a sku and a quantity.')
  end

  def behave(name = nil, value = nil)
    raise Problem.new(value.to_i, 'demo_status', 'Demo-Behaviour asked for this status.') if name == 'status'
    return unless name == 'error' && (value != 'once' || request.idempotency.attempt == 1)

    Order.connection.execute("DO $$ BEGIN RAISE EXCEPTION 'demo' USING ERRCODE = '#{value.sub('once', '40001')}'; END $$")
  end
end

class TokensController < ApplicationController
  def create
    secret = SecureRandom.hex
    token = Token.create!(principal_id: user.id, secret_sha256: Digest::SHA256.digest(secret))
    request.idempotency.one_time_secret
    render json: { id: token.id, secret: secret }, status: :created
  end

  def index
    headers['Allow'] = 'POST'
    raise Problem.new(405, 'method_not_allowed', 'This path has no such method.')
  end
end

class NotesController < ApplicationController
  def create = render(json: Note.create!(principal_id: user.id, text: params[:text]).slice(:id, :text), status: :created)
end

Orders.initialize!
Orders.routes.draw do
  get 'health', to: 'application#health'
  scope 'api/v1' do
    resources :orders, only: %i[index create update destroy]
    resources :tokens, only: %i[index create]
    resources :notes, only: %i[create]
  end
end

run Orders
