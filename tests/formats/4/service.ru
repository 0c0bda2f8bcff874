# frozen_string_literal: true

# Own commits, replayed cookies and temporary statuses in Rails.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"
RULES = lambda do |env|
  env['PATH_INFO'] == '/payments' ? { temporary_statuses: [409] } : { replay_cookies: ['basket'] }
end

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = 'secret'
  config.middleware.use PgIdempotency, principal: ->(env) { env['HTTP_USER'] },
                                       atomic: false, routes: RULES
end
Shop.initialize!

class Effect < ActiveRecord::Base
end

class EffectsController < ActionController::API
  def orders
    id = insert('order')
    response.set_header('Set-Cookie', "basket=#{id}")
    render plain: "order #{id}", status: :created
  end

  def sold_out = render(plain: "refusal #{insert('refusal')}", status: :conflict)

  def payments
    PgIdempotency.current.mark_effect unless params.key?(:unmarked)
    if request.headers['Bank'] == 'down'
      render plain: 'the bank is down', status: params.key?(:temporary) ? :conflict : :bad_gateway
    else
      render plain: "payment #{insert('payment')}", status: :created
    end
  end

  private

  def insert(name) = Effect.create!(name: "rails #{name}").id
end

Shop.routes.draw do
  %w[orders payments].each { |name| post name, to: "effects##{name}" }
  post 'sold-out', to: 'effects#sold_out'
end
run Shop
