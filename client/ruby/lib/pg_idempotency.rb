# The header Idempotency-Key for Rails, in the same PostgreSQL transaction as the operation.
require 'logger' # Active Support before 7.1 uses it, but does not load it
require 'active_record'
require 'pg'
require 'rack'
require 'pg_idempotency/compat/schema_dumper'
require 'pg_idempotency/compat/whole_queries'
require 'pg_idempotency/exchange'
require 'pg_idempotency/installation'
require 'pg_idempotency/options'
require 'pg_idempotency/rails'
require 'pg_idempotency/unprotected_writes/missed_routes'

# A middleware for config/application.rb:
#
#   config.middleware.use PgIdempotency, principal: ->(env) { env['warden'].user&.id },
#     key_format: :text, atomic: false, routes: { 'POST /orders' => { atomic: true } }
#
# With atomic: false, a request with a key keeps its own commits. With atomic: true, it runs in one
# transaction, which also holds the key and the response. Other requests run as they would without
# the middleware.
class PgIdempotency
  SAFE_METHODS = %w[GET HEAD OPTIONS TRACE].freeze

  # Installs or updates the functions and tables, in the transaction of the caller if there is one.
  # An installation that exists stays in its schema. On another database than PostgreSQL, it only
  # prints a warning. Call it in a migration:
  #
  #   def up = PgIdempotency.install(connection)
  def self.install(connection, schema: Installation::SCHEMA)
    Installation.run(connection, schema)
    nil
  end

  # Returns request.idempotency, for code without the request at hand. The result is nil outside of
  # a write request.
  #
  #   PgIdempotency.current&.mark_effect
  def self.current = Current.request&.context

  # principal gets the Rack environment, and returns the id of the user that the key belongs to.
  # options.rb has the other options, and sig/pg_idempotency.rbs their types.
  def initialize(app, principal:, **options)
    @app = app
    @options = Options.of(principal: principal, **options)
    MissedRoutes.declare(@options)
    Log.warn_at_start(NOT_CHOSEN) unless options.key?(:atomic)
  end

  def call(env)
    return @app.call(env) if SAFE_METHODS.include?(env['REQUEST_METHOD'])

    Exchange.new(@app, env, @options).respond.to_a
  end
end
