# frozen_string_literal: true

# The option key_format in Rails.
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
  idempotent principal: -> { request.headers['User'] }, key_format: :text, atomic: false,
             routes: { 'POST /orders' => { atomic: true },
                       'POST /payments' => { temporary_statuses: [500] } }

  def orders
    response.set_header('Content-Disposition', %(attachment; filename="caf\xe9.txt").b)
    render plain: insert('order'), status: :created
  end

  def payments
    PgIdempotency.current.mark_effect
    raise 'the bank is down' if request.headers['Bank'] == 'down'

    render plain: insert('payment'), status: :created
  end

  private

  def insert(name) = "#{name} #{Effect.create!(name: "rails #{name}").id}"
end

Shop.routes.draw do
  %w[orders payments].each { |name| post name, to: "effects##{name}" }
end
run Shop
