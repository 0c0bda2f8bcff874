# frozen_string_literal: true

# A Rails service that seals its rows, and sends the status in the header Reply.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"
ROUTES = { '/orders' => { replay_cookies: ['basket'] }, '/steps' => { atomic: true } }.freeze

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = 'secret'
  config.middleware.use PgIdempotency, principal: ->(env) { env['HTTP_USER'] },
                                       guest: ->(env) { env['HTTP_CART'] }, routes: ROUTES
end
Shop.initialize!

class Effect < ActiveRecord::Base
end

class EffectsController < ActionController::Base
  in_steps only: :steps

  def preview = render(html: '<p>5</p>'.html_safe)

  def steps
    seat = request.idempotency.step('reserve') { insert('reserve') }
    return head(:bad_gateway) if request.headers['Bank'] == 'down'

    request.idempotency.step('finish') { insert('finish') }
    render plain: "seat #{seat}", status: :created
  end

  def create
    id = insert(params[:name])
    response.set_header('Authorization', "Bearer #{id}")
    response.set_header('Set-Cookie', "basket=#{id}") if request.path == '/orders'
    lines = ['A-1 x2'] * (request.headers['Lines'] || 1).to_i
    render json: { version: id, lines: lines },
           status: request.headers['Reply'].to_i, location: '/orders'
  end

  private

  def insert(name) = Effect.create!(name: name).id
end

Shop.routes.draw do
  %w[preview steps].each { |name| post name, to: "effects##{name}" }
  post ':name', to: 'effects#create'
end
run Shop
