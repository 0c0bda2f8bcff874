# frozen_string_literal: true

# Uses what version 1.3 added to the gem, with the programs of its README.
# Run by tests/released/run.sh in an empty database and an empty folder.
require 'active_record/railtie'
require 'action_controller/railtie'
require 'active_support/core_ext/integer/time'
require 'rails/generators'
require 'minitest/autorun'
require 'pg_idempotency'

ENV['DATABASE_URL'] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
BLOCKS = File.read("#{__dir__}/client/ruby/README.md").scan(/^```ruby\n(.*?)^```/m).flatten
EVENTS = []

def readme_block(text) = BLOCKS.find { |block| block.include?(text) }

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new($stdout, level: :warn)
  config.secret_key_base = 'secret'
  binding.eval(readme_block('routes: {'))
end
Shop.initialize!

Rails::Generators.invoke('pg_idempotency:install', %w[--schema keys], destination_root: Dir.pwd)
ActiveRecord::Tasks::DatabaseTasks.migrate
PgIdempotency.install(ActiveRecord::Base.connection, schema: 'keys') # as db/schema.rb does
ActiveRecord::Base.connection.execute(<<~SQL)
  CREATE TABLE orders (id serial PRIMARY KEY);
  CREATE TABLE payments (id uuid PRIMARY KEY, amount integer, charge text)
SQL

class Order < ActiveRecord::Base
end

class Payment < ActiveRecord::Base
end

module Provider
  def self.charge(_amount, idempotency_key:) = "charge of #{idempotency_key}"
end

binding.eval(readme_block('class PaymentsController'))

class OrdersController < ActionController::API
  def create = render(json: Order.create!, status: :created)
end

class CartsController < OrdersController
  before_action { @user = request.headers['User'] }
  idempotent principal: -> { @user },
             guest: -> { request.headers['Cart'] },
             tenant: -> { request.headers['Tenant'] },
             action: -> { 'carts.create' },
             header: 'X-Request-Key',
             on_event: ->(event) { EVENTS << [event.kind, event.action] }

  def create
    request.idempotency.on_commit { EVENTS << :committed }
    super
  end
end

Shop.routes.draw do
  post 'orders/:id/payments', to: 'orders#create'
  post 'webhooks/stripe', to: 'orders#create'
  post 'payments', to: 'payments#create'
  post 'carts', to: 'carts#create'
end

class OptionsTest < Minitest::Test
  Warden = Struct.new(:user)
  User = Struct.new(:id)
  REPLAYED = ['201', '201 replay'].freeze

  def new_key = "01890a5d-ac96-7#{SecureRandom.uuid[15..]}"

  def twice(path, environment)
    Array.new(2) do
      response = Rack::MockRequest.new(Shop).post(path, { 'warden' => Warden.new(User.new(7)) }.merge(environment))
      "#{response.status}#{' replay' if response['idempotent-replay']}"
    end
  end

  def test_the_migration_chooses_the_schema
    assert ActiveRecord::Base.connection.table_exists?('keys.idempotency_keys')
  end

  def test_the_rules_apply
    assert_equal %w[201 201], twice('/webhooks/stripe', 'HTTP_IDEMPOTENCY_KEY' => new_key)
    assert_equal %w[400 400], twice('/orders/7/payments.json', {})
    assert_equal REPLAYED, twice('/orders/7/payments', 'HTTP_IDEMPOTENCY_KEY' => new_key)
  end

  def test_the_payment_runs_in_steps
    assert_equal REPLAYED, twice('/payments?amount=5', 'HTTP_IDEMPOTENCY_KEY' => new_key)
    assert_equal(["charge of #{Payment.first.id}"], Payment.pluck(:charge))
  end

  def test_a_controller_claims_the_key_after_its_authentication
    key = { 'HTTP_X_REQUEST_KEY' => new_key }
    [{ 'HTTP_USER' => 'a' }, { 'HTTP_USER' => 'a', 'HTTP_TENANT' => 'b' }, { 'HTTP_CART' => 'a' }].each do |sender|
      assert_equal REPLAYED, twice('/carts', key.merge(sender))
    end
    assert_equal 3, EVENTS.count(:committed)
    assert_equal 3, EVENTS.count([:replayed, 'carts.create'])
  end
end
