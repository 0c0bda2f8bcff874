# Controllers of Rails, as people write them. tests/conformance/contract.py describes the routes, and /form in a browser orders something.
# Started by tests/conformance/run.sh and tests/conformance/forms.sh with puma. DATABASE_URL names the database.
require 'rails'
require 'active_record/railtie'
require 'action_controller/railtie'
require 'digest'
require 'pg_idempotency'

class Contract < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.secret_key_base = 'tests'
  config.logger = Logger.new($stdout)
  config.log_level = :warn
  config.middleware.use PgIdempotency, principal: ->(_env) { 7 }
end

class Effect < ActiveRecord::Base
end

class Customer < ActiveRecord::Base
end

class Record < ActiveRecord::Base
end

# Another connection, as a job has it.
class Worker < ActiveRecord::Base
  self.table_name = 'effects'
end

class Job < ActiveRecord::Base
  self.table_name = 'effects'
  after_commit { Worker.create!(name: "#{name} #{Worker.where(name: name).count}") }
end

class EffectsController < ActionController::API
  DIGEST_BODY = '{ "b":1.0, "a" : [ ] }'.freeze
  CONFLICT = "DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$".freeze

  before_action(only: %i[json text html redirect empty file media location digest optional stream]) { add }

  def json = render(json: { name: params[:name] }, status: :created)
  def text = render(plain: 'OK')
  def html = render(html: "<h1>Thanks, Zo\u00EB</h1>".html_safe)
  def redirect = redirect_to('/thanks', status: :see_other)
  def empty = head(:ok)
  def file = send_data("name\r\n#{params[:name]}\r\n", filename: 'effects.csv', type: 'text/csv')
  def media = render(body: '{"data":{"type":"effects","id":"7"}}', content_type: 'application/vnd.api+json', status: :created)
  def location = head(:created, location: '/effects/7')

  def digest
    response.headers['Content-Digest'] = "sha-256=:#{Digest::SHA256.base64digest(DIGEST_BODY)}:"
    render body: DIGEST_BODY, content_type: 'application/json'
  end

  def found
    customer = Customer.create!(name: params[:name])
    render json: { id: customer.id }
  rescue ActiveRecord::RecordNotUnique
    render json: { id: Customer.find_by!(name: params[:name]).id }
  end

  def optional
    ['NO STATEMENT', 'SELECT 1 / 0'].each do |statement|
      Effect.connection.execute(statement)
    rescue ActiveRecord::StatementInvalid
      next
    end
    render json: {}, status: :created
  end

  def missing
    Effect.transaction do
      add
      render json: { id: Customer.find(-1).id }
    end
  end

  def own
    Effect.transaction do
      add
      raise ActiveRecord::Rollback
    end
    Effect.transaction { add }
    render json: {}, status: :created
  end

  def parallel
    threads = Array.new(3) { Thread.new { Effect.connection_pool.with_connection { add } } }
    threads.each(&:join)
    render json: {}, status: :created
  end

  def changed
    params[:name] << '!'
    add
    Effect.connection.execute(CONFLICT) if request.idempotency.attempt == 1
    render json: {}, status: :created
  end

  def form
    return render(html: '<form method="post">The name is missing. <input name="name"></form>'.html_safe) if params[:name].empty?

    add
    redirect_to '/thanks', status: :see_other
  end

  def upload
    content = params[:file].read
    Effect.create!(name: content)
    render json: { size: content.size }, status: :created
  end

  def job
    Job.create!(name: params[:name])
    render json: {}, status: :created
  end

  def stream
    self.response_body = Enumerator.new { |lines| 100.times { |n| lines << "#{n}\n" } }
    response.content_type = 'text/plain'
  end

  def idle = render(json: {})

  private

  def add = Effect.create!(name: params[:name])
end

# For browsers. The form has the key in a hidden field.
class FormsController < ActionController::Base
  def new
    render inline: '<%= form_with url: "/form" do |form| %><%= idempotency_field %><%= form.text_field :sku %><%= form.button %><% end %>'
  end

  def create
    Record.create!(sku: params[:sku])
    redirect_to '/thanks', notice: "You ordered #{params[:sku]}."
  end

  def thanks = render(inline: 'Thanks! <%= notice %>')
end

Contract.initialize!
Worker.establish_connection
Contract.routes.draw do
  get 'form', to: 'forms#new'
  get 'thanks', to: 'forms#thanks'
  post 'form', to: 'forms#create', constraints: ->(request) { request.media_type != 'application/json' }
  EffectsController.action_methods.each { |action| post action, to: "effects##{action}" }
end

run Contract
