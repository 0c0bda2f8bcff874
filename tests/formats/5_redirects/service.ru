# frozen_string_literal: true

# A Rails service with own commits, which writes and then sends the status in the header Reply.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"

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

  def create
    Effect.create!(name: params[:name])
    render json: {}, status: request.headers['Reply'].to_i, location: '/payments'
  end
end

Shop.routes.draw { post ':name', to: 'effects#create' }
run Shop
