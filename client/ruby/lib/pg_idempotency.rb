# The gem's entry point: a middleware that handles the header Idempotency-Key with PostgreSQL.
require 'logger' # Active Support before 7.1 uses it, but does not load it
require 'active_record'
require 'pg'
require 'rack'
require 'pg_idempotency/adapters/compat/schema_dumper'
require 'pg_idempotency/adapters/compat/whole_queries'
require 'pg_idempotency/adapters/missed_routes'
require 'pg_idempotency/adapters/rails'
require 'pg_idempotency/exchange/exchange'
require 'pg_idempotency/exchange/options'
require 'pg_idempotency/store/installation'

# A middleware for config/application.rb:
#
#   config.middleware.use PgIdempotency, principal: ->(env) { env['warden'].user&.id }
#
# The handler of a request with a key commits its own transactions, as it does without a key. With
# atomic: true, the handler runs in one transaction, which also stores the key and the response.
# Requests without a key run as they would without the middleware.
class PgIdempotency
  SAFE_METHODS = %w[GET HEAD OPTIONS TRACE].freeze

  # The public constants are those in sig/pg_idempotency.rbs, and those that Rails loads.
  private_constant(*(constants - %i[Context Controller Event Field InstallGenerator Railtie]))

  # Installs or updates the SQL functions and tables, in the caller's transaction if there is one.
  # An existing installation stays in its schema. If the database is not PostgreSQL, install only
  # prints a warning. Call install in a migration:
  #
  #   def up = PgIdempotency.install(connection)
  def self.install(connection, schema: Installation::SCHEMA)
    Installation.run(connection, schema)
    nil
  end

  # Returns request.idempotency for code that has no access to the request, such as a model. The
  # result is nil outside of a request, and in a request with one of the SAFE_METHODS.
  #
  #   PgIdempotency.current&.mark_effect
  def self.current = Current.request&.context

  # principal is a function that gets the Rack environment, and returns the id of the user that the
  # key belongs to. exchange/options.rb describes the other options, and sig/pg_idempotency.rbs
  # has their types.
  def initialize(app, principal:, **options)
    @app = app
    @options = Options.of(principal: principal, **options)
    MissedRoutes.declare(@options)
  end

  def call(env)
    return @app.call(env) if SAFE_METHODS.include?(env['REQUEST_METHOD'])

    Exchange.new(@app, env, @options).respond.to_a
  end
end
