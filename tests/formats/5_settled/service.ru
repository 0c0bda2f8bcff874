# frozen_string_literal: true

# A refund with own commits in Rails, and a route with which an operator resolves its key.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"
RESOLVE = <<~SQL
  SELECT idempotency_resolve(principal_id, key, status, body, headers)
  FROM idempotency_unknown_outcomes(),
    jsonb_to_record(?) AS response (status integer, body jsonb, headers jsonb)
SQL

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = 'secret'
end
Shop.initialize!

class Effect < ActiveRecord::Base
end

class EffectsController < ActionController::API
  idempotent principal: -> { request.headers['User'] }, atomic: false

  def refunds
    Effect.create!(name: 'rails refund')
    head request.headers['Bank'] == 'down' ? :bad_gateway : :ok
  end

  def resolve
    Effect.connection.execute(Effect.sanitize_sql([RESOLVE, request.raw_post]))
    head :ok
  end
end

Shop.routes.draw do
  %w[refunds resolve].each { |name| post name, to: "effects##{name}" }
end
run Shop
