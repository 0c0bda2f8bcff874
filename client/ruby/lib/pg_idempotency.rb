# The header Idempotency-Key for Rails, in the same PostgreSQL transaction as the operation.
require 'logger' # Active Support before 7.1 uses it, but does not load it
require 'active_record'
require 'pg'
require 'rack'
require 'pg_idempotency/exchange'
require 'pg_idempotency/rails'

# A middleware for config/application.rb:
#
#   config.middleware.use PgIdempotency, principal: ->(env) { env['warden'].user&.id }
#
# It runs a request with a key in one transaction, which also holds the key and the response. Other
# requests run as they would without it.
class PgIdempotency
  SAFE_METHODS = %w[GET HEAD OPTIONS TRACE].freeze

  # The rules for a request.
  Options = Struct.new(:principal, :connection_class, :create_principals, :action, :on_event,
                       keyword_init: true) do
    def pool = Object.const_get(connection_class.to_s).connection_pool
  end

  # principal gets the Rack environment, and returns the id of the user that the key belongs to.
  # connection_class is the name of the class whose database has the keys.
  # With create_principals: false, users without a row in the table principals get a 401.
  # action gets the Rack environment, and returns the name of the operation.
  # on_event gets each Event.
  def initialize(app, principal:, connection_class: 'ActiveRecord::Base', create_principals: true,
                 action: nil, on_event: nil)
    @app = app
    @options = Options.new(principal: principal, connection_class: connection_class,
                           create_principals: create_principals, action: action, on_event: on_event)
  end

  def call(env)
    return @app.call(env) if SAFE_METHODS.include?(env['REQUEST_METHOD'])

    Exchange.new(@app, env, @options).respond.to_a
  end
end
