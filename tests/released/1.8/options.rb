# frozen_string_literal: true

# Uses the option database_timeout, which version 1.8 added to the gem.
# Run by tests/released/run.sh in a database with our tables.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] = "postgresql:///#{ENV.fetch('PGDATABASE')}"

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new($stdout, level: :warn)
  config.secret_key_base = 'secret'
end
Shop.initialize!

class PaymentsController < ActionController::API
  idempotent principal: -> { 'rails' }, key_format: :text, database_timeout: 30.seconds

  def create
    head :created
  end
end
Shop.routes.draw { post 'payments', to: 'payments#create' }

client = Rack::MockRequest.new(Shop)
replay = Array.new(2) { client.post('/payments', 'HTTP_IDEMPOTENCY_KEY' => 'pay-1') }.last
raise replay.inspect unless replay.status == 201 && replay['Idempotent-Replay'] == 'true'
