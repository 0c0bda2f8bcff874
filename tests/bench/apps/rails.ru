# The service in Rails. ../services.py describes its routes and its variables.
require 'active_record/railtie'
require 'action_controller/railtie'

WAY = ENV.fetch('WAY')
HANDLERS = JSON.parse(File.read(ENV.fetch('HANDLERS'))).to_h do |handler|
  [handler['name'], handler]
end
ORDERS = HANDLERS.transform_values { |handler| JSON.parse(handler['response']) }
ENV['DATABASE_URL'] =
  "postgresql:///#{ENV.fetch('PGDATABASE')}?pool=#{ENV.fetch('CONNECTIONS')}&idle_timeout=0"

require 'pg_idempotency' unless WAY == 'no key'

class Bench < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.secret_key_base = 'bench'
  unless WAY == 'no key'
    config.middleware.use PgIdempotency,
                          principal: ->(env) { env['HTTP_USER'] }, atomic: WAY != 'own commits'
  end
end

class OrdersController < ActionController::API
  def autocommit
    run_statements
    respond
  end

  def transaction
    ActiveRecord::Base.transaction { run_statements }
    respond
  end

  private

  def run_statements
    HANDLERS.fetch(params[:handler])['statements'].each do |sql|
      ActiveRecord::Base.connection.exec_query(sql, 'SQL', [params[:sku]], prepare: true)
    end
  end

  def respond = render(json: JSON.generate(ORDERS.fetch(params[:handler])), status: :created)
end

Bench.initialize!
Bench.routes.draw do
  post '/autocommit/:handler', to: 'orders#autocommit'
  post '/transaction/:handler', to: 'orders#transaction'
end
$stdout.sync = true
run Bench
