# frozen_string_literal: true

# Tenants, guests, binary bodies, forms, uploads and steps in Rails.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = 'secret'
  config.middleware.use PgIdempotency,
                        principal: ->(env) { env['HTTP_USER'] },
                        guest: ->(env) { env['HTTP_CART'] },
                        tenant: ->(env) { env['HTTP_TENANT'] },
                        atomic: true,
                        routes: {
                          'POST /events' => { ignored_fields: ['/sent_at'], ttl: '30 days' }
                        }
end
Shop.initialize!

class Effect < ActiveRecord::Base
end

class EffectsController < ActionController::Base
  in_steps only: :steps

  def orders = render(json: { number: insert('order'), version: 1 }, status: :created)
  def sold_out = render(json: { code: 'sold_out' }, status: :conflict)
  def image = send_data("\x89\x00\xff".b, type: 'image/png', filename: "#{insert('image')}.png")
  def form = render(html: "<p>#{insert('form')}</p>".html_safe)
  def redirect = head(:see_other, location: "/effects/#{insert('redirect')}")
  def upload = render(plain: "#{insert('upload')} #{params[:file].size}", status: :created)

  def steps
    idempotency = request.idempotency
    reserved = idempotency.step('reserve') do
      insert('reserve')
      idempotency.key('charge')
    end
    raise IOError, 'the bank is down' if request.headers['Bank'] == 'down'

    idempotency.step('finish') { insert('finish') }
    render plain: "same key: #{reserved == idempotency.key('charge')}", status: :created
  end

  private

  def insert(name) = Effect.create!(name: "rails #{name}").id
end

Shop.routes.draw do
  %w[orders image form redirect upload steps].each { |name| post name, to: "effects##{name}" }
  post 'events', to: 'effects#orders'
  post 'sold-out', to: 'effects#sold_out'
end
run Shop
