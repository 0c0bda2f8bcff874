# frozen_string_literal: true

# Redirects, forms and uploads in Rails.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'action_view/railtie'
require 'pg_idempotency'

ENV['DATABASE_URL'] ||= "postgresql:///#{ENV.fetch('PGDATABASE')}"

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = 'secret'
  config.middleware.use PgIdempotency, principal: ->(_env) { 'rails' }
end
Shop.initialize!

class Effect < ActiveRecord::Base
  after_commit { logger.info('committed') }
end

class EffectsController < ActionController::Base
  def show_form = render(inline: '<form method="post"><%= idempotency_field %></form>')
  def create = head(:see_other, location: "/effects/#{insert('rails redirect')}")
  def form = render(html: "<p>#{insert('rails form')}</p>".html_safe)
  def upload = render(plain: "#{insert('rails upload')} #{params[:file].size}", status: :created)

  private

  def insert(name) = Effect.create!(name: name).id
end

Shop.routes.draw do
  get 'form', to: 'effects#show_form'
  post 'redirect', to: 'effects#create'
  post 'form', to: 'effects#form'
  post 'upload', to: 'effects#upload'
end
run Shop
