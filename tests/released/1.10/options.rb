# frozen_string_literal: true

# Uses the option max_body_values, which version 1.10 added to the gem.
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
  idempotent principal: -> { 'rails' }, key_format: :text, max_body_values: 1000

  def create
    head :created
  end
end
Shop.routes.draw { post 'payments', to: 'payments#create' }

client = Rack::MockRequest.new(Shop)
headers = { 'CONTENT_TYPE' => 'application/json', 'HTTP_IDEMPOTENCY_KEY' => 'pay-1' }
statuses = [1100, 900].map do |values|
  client.post('/payments', headers.merge(input: ([0] * values).to_json)).status
end
raise statuses.inspect unless statuses == [413, 201]
