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
#
# pg_idempotency/exchange/options.rb describes the options and patterns, and
# pg_idempotency/adapters/rails.rb the alternative for controllers, `idempotent`.
#
# == Where to put it
#
# The middleware runs before controllers, so principal can read Devise's user, but not a
# Current.user that a controller sets. If other middleware serves its own routes, add ours with
# insert_before. A mounted Rack application, such as a Grape API, can get its own middleware in
# config/routes.rb. If that application authenticates inside, principal has to verify the
# credentials itself:
#
#   mount PgIdempotency.new(Api, principal: ->(env) { env['warden'].user&.id }), at: '/api'
#
# A request keeps any connection that earlier code has checked out, because it may have a tenant.
# Losing that connection causes a 503. With pg 1.4, a lost connection can also cause a 500 in
# another thread, which is safe to retry.
#
# An exception that no controller rescues is not stored, nor is Rails' 404 for an unknown route. A
# short stream is sent in one piece, and the replay of an empty body can lack its Content-Type.
#
# The log warns if a write with a key was not protected. It misses a 301 or 302 from middleware,
# which the gem takes for a redirect to the login. To notice authentication that runs too late, the
# gem calls principal once more after an anonymous request has succeeded.
#
# == Own commits
#
# The handler's first committed write marks its key, and no retry runs the handler after that. The
# gem sees all connections of the gem pg, also in threads that the controller starts, and
# after_commit, Active Job and emails. It does not see foreign tables, MySQL, plain Sidekiq or
# threads that already exist, so call mark_effect before those.
#
# - An exception counts as the status that Rails maps it to, so the 429 of rate_limit always allows
#   a retry.
# - Rails' cache does not mark the key. A cache in the database does so inside of your transaction,
#   unless its table is in the setting bookkeeping_tables. That setting exempts nothing if a
#   transaction surrounds the whole request, as in a transactional test.
# - If earlier middleware commits the handler's writes, a success is stored only with that commit,
#   and after a rollback the retry runs. If nobody ends that transaction, retries get
#   request_in_progress until takeover_after has passed.
# - That transaction may be on another connection than the key. An error or an exception after a
#   write then marks the key, even if the transaction rolls back. A success does not wait for it if
#   the key's own connection is in a transaction too.
# - Only JSON streams are buffered. A stream that goes on for 30 seconds after its client has gone
#   is not stored. The on_commit hooks and the exit of the process wait until the response is
#   stored.
# - If your timeout interrupts the handler's first write, the gem cancels that write and its commit,
#   as Rails does before a rollback.
# - A connection that has served a few keys prepares three statements of the gem, even with
#   prepared_statements: false. Behind a pooler such as PgBouncer, it prepares nothing.
#
# == One transaction
#
# pg_idempotency/base/limits.rb lists what a handler must not do. Besides that:
#
# - after_commit runs once per record after the request has committed, and its errors are only
#   logged.
# - Active Storage uploads where your transaction would have committed, while your row locks are
#   held. A rollback deletes the new files, unless they have a custom key. purge waits for the
#   request's commit.
# - A retry repeats the writes of other threads. So put middleware that switches threads above ours,
#   and keep own commits for ActionController::Live.
# - The middleware cannot see an error that rescue_from handles. If the action has already written
#   to response.stream, the request commits with a 200, unless the controller uses `idempotent`
#   instead.
# - A stream has 30 seconds to end.
# - A local set_config whose name is a bind parameter lasts until the request ends.
# - Each rollback in the handler keeps a lock, so thousands of them can fail the request.
# - After a migration, a stale prepared statement causes one 503 per connection.
# - Rails 6.1 discards its connection after a deadlock, so a handler that tries again gets a 503.
#
# == Tests
#
# Send the same request twice in an integration test. A transactional test rolls back, so to test
# own commits, declare uses_transaction. Its keys then survive, so generate new ones.
#
# == What the gem patches
#
# The gem adds an outermost middleware that warns of unprotected routes, and one thread per process
# for timeouts. It wraps the schema dumper, Active Storage's uploads, cache stores, and the adapter
# and PG::Connection that serve a request with a key. From Rails 8.2 on, it also wraps the adapter's
# perform_query. With own commits, it also wraps PG::Connection's constructor, query methods, close
# and reset, Active Record's commit callbacks and pool checkout, and post of concurrent-ruby's
# thread pools.
class PgIdempotency
  SAFE_METHODS = %w[GET HEAD OPTIONS TRACE].freeze

  # The public constants are those in sig/pg_idempotency.rbs, and those that Rails loads.
  private_constant(*(constants - %i[Context Controller Event Field InstallGenerator Railtie]))

  # Installs or updates the SQL functions and tables, in the caller's transaction if there is one.
  # An existing installation stays in its schema. If the database is not PostgreSQL, install only
  # prints a warning. Call install in a migration:
  #
  #   def up = PgIdempotency.install(connection)
  #
  # The generator pg_idempotency:install writes that migration, and accepts --schema and --database.
  # Loading db/schema.rb installs the functions too, but not your settings or partitions. When you
  # remove the gem, also remove its line from that file.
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
