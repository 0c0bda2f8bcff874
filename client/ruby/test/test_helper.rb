# Starts a PostgreSQL server and a Rails application for the tests. Build the extension first.
#
#   ruby client/ruby/test/hooks_test.rb                           runs one file
#   ruby client/ruby/test/hooks_test.rb -n test_a_hook_can_write  runs one test
$LOAD_PATH.unshift(File.expand_path('../lib', __dir__))
require 'logger'
require 'minitest/autorun'
require_relative 'support/internal'
require_relative 'support/manual'
require_relative 'support/reporter'
require_relative 'support/server'
require_relative 'support/size'

Server.start
Server.create_database('shop')
ENV['DATABASE_URL'] = 'postgresql:///shop?checkout_timeout=120'
ENV['IDEMPOTENCY_SECRET'] = File.read(File.join(Server::ROOT, 'tests/support/secrets.txt')).strip

require_relative 'support/shop'

# Sends requests to handlers that a test gives as blocks, and looks at the database.
class RequestTest < Minitest::Test
  OBSERVER = PG.connect(dbname: 'shop', options: '-c client_min_messages=warning')
  OBSERVER.exec('CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE)')

  def setup
    OBSERVER.exec('DELETE FROM items; DELETE FROM idempotency_keys')
    Shop::LOG.string = +''
    Internal::Log::WARNED.clear
    Internal::Log::WARNED_PAGES.clear
  end

  def teardown
    ActiveRecord::Base.connection_pool.release_connection
    # In the tests of Rails 8.2, a request inside of a request leaves that context broken.
    ActiveSupport::ExecutionContext.clear if defined?(ActiveSupport::ExecutionContext)
  end

  private

  def new_key = Internal::Keys.random
  def log = Shop::LOG.string

  # The first column of a query on another connection, which sees only committed rows.
  def observe(query) = OBSERVER.exec(query).column_values(0)
  def items = observe('SELECT name FROM items ORDER BY name')
  def stored_keys = observe('SELECT key FROM idempotency_keys')

  # Runs the block as an action of a controller. The response is a 201 unless it renders another.
  def post(path = '/items', key: new_key, user: 42, app: Shop, env: {}, &handler)
    request = { 'HTTP_IDEMPOTENCY_KEY' => key, 'test.user' => user, 'test.handler' => handler }
    Rack::MockRequest.new(app).post(path, request.merge(env).compact)
  end

  # The middleware around a Rack application that has no routes.
  def rack_app(**options)
    handler = ->(_env) { [201, {}, ['{}']] }
    PgIdempotency.new(handler, principal: ->(env) { env['test.user'] }, atomic: true, **options)
  end

  # The middleware around the routes of the application, without the rest of Rails.
  def routes_with(**options)
    PgIdempotency.new(Shop.routes, principal: ->(env) { env['test.user'] }, atomic: true,
                                   **options)
  end

  # Returns the lines that the server logs for the block, with all statements and parameters.
  def logging_statements
    file = "current_setting('data_directory') || '/../log'"
    start = observe("SELECT size FROM pg_stat_file(#{file})").first
    Item.connection.execute("SET log_statement = 'all'")
    yield
    observe("SELECT encode(pg_read_binary_file(#{file}, #{start}, 1000000), 'escape')").first
  ensure
    Item.connection_pool.disconnect!
  end

  def assert_outcome(status, names, response)
    assert_equal [status, names], [response.status, items], log
  end
end
