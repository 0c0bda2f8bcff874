# frozen_string_literal: true

# Uses the member detail, which version 1.7 added to the events of the gem.
# Run by tests/released/run.sh in a database with our tables.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
EVENTS = []

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new($stdout, level: :warn)
  config.secret_key_base = 'secret'
end
Shop.initialize!

class PaymentsController < ActionController::API
  idempotent principal: -> { 'rails' }, key_format: :text, atomic: false,
             on_event: ->(event) { EVENTS << [event.kind, event.status, event.detail] }

  def create
    PgIdempotency.current.mark_effect
    head :bad_gateway
  end
end
Shop.routes.draw { post 'payments', to: 'payments#create' }

client = Rack::MockRequest.new(Shop)
statuses = Array.new(2) { client.post('/payments', 'HTTP_IDEMPOTENCY_KEY' => 'pay-1').status }
raise statuses.inspect unless statuses == [502, 409]
raise EVENTS.inspect unless EVENTS.include?([:failed, 502, 'outcome_unknown'])
raise EVENTS.inspect unless EVENTS.include?([:refused, 409, 'outcome_unknown'])
