# A Rails application whose only action runs the block of a test.
require 'rails'
require 'active_record/railtie'
require 'action_controller/railtie'
require 'active_job/railtie'
require 'active_storage/engine'
require 'pg_idempotency'
require 'rack/mock'

# Responds by itself, as a middleware with routes of its own does.
EarlyRoutes = Struct.new(:app) do
  def call(env) = env['PATH_INFO'] == '/before_the_gem' ? [201, {}, ['{}']] : app.call(env)
end

class Shop < Rails::Application
  LOG = StringIO.new
  FILES = Dir.mktmpdir

  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = __dir__
  config.eager_load = false
  config.secret_key_base = 'tests'
  config.logger = Logger.new(LOG, formatter: ->(*, message) { "#{message}\n" })
  config.log_level = :warn
  config.hosts.clear
  config.action_controller.allow_forgery_protection = false
  config.active_job.queue_adapter = :test
  config.active_storage.draw_routes = false
  config.active_storage.service = :disk
  config.active_storage.service_configurations =
    { 'disk' => { 'service' => 'Disk', 'root' => FILES } }
  config.middleware.use EarlyRoutes
  config.middleware.use PgIdempotency, principal: ->(env) { env['test.user'] }, atomic: true,
                                       routes: { '/own/**' => { atomic: false } }
end

class Item < ActiveRecord::Base
  attr_accessor :hook

  after_commit { hook&.call }
end

class ItemsController < ActionController::Base
  class SoldOut < StandardError; end

  rescue_from(SoldOut) { head :conflict }

  def create
    handler = request.env['test.handler']
    instance_exec(&handler) if handler
    render json: {}, status: :created unless performed?
  end

  private

  def add(name, &hook) = Item.create!(name: name, hook: hook)
  def sql(text) = Item.connection.execute(text)
  def raw = Item.connection.raw_connection
  def fail_with(condition) = sql("DO $$ BEGIN RAISE #{condition}; END $$")
  def lose_connection = sql('SELECT pg_terminate_backend(pg_backend_pid())')

  def ignoring(kind = StandardError)
    yield
  rescue kind
    nil
  end
end

class PaymentsController < ItemsController
  in_steps only: :create

  private

  def step(name, &block) = request.idempotency.step(name, &block)
end

Minitest.after_run { FileUtils.remove_entry(Shop::FILES) }
Shop.initialize!
Shop.routes.draw do
  match 'items(/:id)', to: 'items#create', via: %i[get post]
  post 'own', to: 'items#create'
  post 'own/payments', to: 'payments#create'
  post 'payments', to: 'payments#create'
  post ':stored', to: 'items#create', constraints: { stored: /redirect|form|upload/ }
end
