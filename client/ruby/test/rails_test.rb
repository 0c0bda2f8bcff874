# Handlers of Rails that do something unusual, and forms. The conformance suite cannot see this. Prints a line per test.
# Called by tests/conformance/run.sh. DATABASE_URL and OTHER_URL name databases with the migrations.
require 'rails'
require 'active_record/railtie'
require 'action_controller/railtie'
require 'action_dispatch/testing/integration'
require 'pg_idempotency'

LOG = StringIO.new
# The user, what after_commit saw, the key of each run of the handler, and whether a test has failed.
STATE = Struct.new(:user_id, :committed, :runs, :failed).new(42, [], [], false)

class Shop < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.secret_key_base = 'tests'
  config.logger = Logger.new(LOG)
  config.log_level = :warn
  config.hosts.clear
  config.action_controller.allow_forgery_protection = false
  config.middleware.use PgIdempotency, principal: ->(_env) { STATE.user_id }
end

class Effect < ActiveRecord::Base
  after_commit { STATE.committed << [name, Watcher.where(name: name).count] }
end

class OtherRecord < ActiveRecord::Base
  self.abstract_class = true
end

class OtherEffect < OtherRecord
  self.table_name = 'effects'
end

# Another connection to the first database.
class Watcher < ActiveRecord::Base
  self.table_name = 'effects'
end

class EffectsController < ActionController::Base
  rescue_from(IndexError) { head :conflict }

  def create
    STATE.runs << request.idempotency.key('charge')
    Effect.create!(name: params[:kind])
    send(params[:kind]) if respond_to?(params[:kind], true)
    render json: { id: SecureRandom.uuid }, status: :created unless performed?
  end

  def idle = params[:elsewhere] ? OtherEffect.create!(name: 'elsewhere') && head(:ok) : head(:ok)

  private

  def first? = request.idempotency.attempt == 1
  def sql(statement) = Effect.connection.select_value(statement)
  def fail_with(name) = sql("DO $$ BEGIN RAISE #{name}; END $$")

  def bug = raise('a bug')
  def refused = head(:conflict)
  def thrown = throw(:warden)
  def binary = send_data("\xff\0")
  def endless = self.response_body = Enumerator.new { |parts| loop { parts << ('x' * (2**20)) } }
  def elsewhere = OtherEffect.create!(name: 'elsewhere')
  def thread = Thread.new { Watcher.create!(name: 'in a thread') }.join
  def principal = render(plain: sql("SELECT current_setting('app.principal')"))
  def conflict = first? && fail_with('serialization_failure')
  def deadlock = first? && Effect.transaction { fail_with('deadlock_detected') }
  def killed = first? && sql('SELECT pg_terminate_backend(pg_backend_pid())')
  def always = fail_with('lock_not_available')

  def hidden
    conflict
  rescue ActiveRecord::SerializationFailure
    raise IndexError
  end

  def slow
    Effect.connection.raw_connection.socket_io.wait_readable # the server says that it ends the session
    sql('SELECT 1')
  end

  def migrated
    Effect.where(name: 'x').to_a
  end

  def secret
    request.idempotency.one_time_secret
    render json: { id: SecureRandom.uuid, secret: 'x' }, status: :created
  end

  def visit
    session[:visits] = session[:visits].to_i + 1
    cookies[:visited] = 'yes'
    conflict
    redirect_to '/thanks', notice: 'Saved.'
  end
end

class FormsController < ActionController::Base
  def show = render(inline: '<%= form_tag("/visit") { idempotency_field } %>')
  def thanks = render(plain: "#{notice} #{session[:visits]} #{cookies[:visited]}")
end

Shop.initialize!
OtherRecord.establish_connection(ENV.fetch('OTHER_URL'))
Watcher.establish_connection
Shop.routes.draw do
  get 'form', to: 'forms#show'
  get 'thanks', to: 'forms#thanks'
  post 'idle', to: 'effects#idle'
  post ':kind', to: 'effects#create'
end

def new_key = PgIdempotency::Keys.random

def browser(app = Shop) = ActionDispatch::Integration::Session.new(app)

# Sends a request, and returns the response.
def post(kind, key: new_key, params: {}, client: browser, headers: {})
  [STATE.committed, STATE.runs].each(&:clear)
  client.post("/#{kind}", params: params, headers: { 'Idempotency-Key' => key, **headers }.compact)
  client.response
end

def effects(model = Effect) = model.order(:name).pluck(:name).tap { model.delete_all }

def same(actual, expected)
  raise "#{actual.inspect} is not #{expected.inspect}" unless actual == expected
end

def logs(text)
  raise "the log has no line with #{text.inspect}: #{LOG.string}" unless LOG.string.include?(text)
end

def test(name)
  effects
  LOG.string = +''
  yield
  puts "ok #{name}"
rescue StandardError => e
  puts "not ok #{name}", e.full_message(highlight: false).lines.first(12), LOG.string.first(2000)
  STATE.failed = true
end

test 'a user gets a principal, and each attempt the same key for another service' do
  Effect.connection.execute('DELETE FROM principals')
  key = new_key
  first = post('order', key: key)
  same(STATE.runs, [Effect.connection.select_value("SELECT idempotency_key(idempotency_key('user', '42')::text, '#{key}', 'charge')")])
  retried = post('order', key: %("#{key.upcase}"))
  same([retried.body, retried.headers['Idempotent-Replay'], STATE.runs, effects], [first.body, 'true', [], ['order']])
  same(post('principal').body, Effect.connection.select_value("SELECT idempotency_key('user', '42')"))
end

test 'without create_principals, an unknown user gets a 401' do
  client = browser(PgIdempotency.new(Shop.routes, principal: ->(_env) { 43 }, create_principals: false))
  same([post('order', client: client).status, effects], [401, []])
end

test 'after_commit runs once, after the commit' do
  post('order')
  same(STATE.committed, [['order', 1]])
  post('conflict')
  same([STATE.committed, STATE.runs.size, STATE.runs.uniq.size], [[['conflict', 1]], 2, 1])
  post('refused')
  same([STATE.committed, effects], [[], %w[conflict order]])
end

test 'conflicts and lost sessions run again' do
  %w[conflict deadlock killed hidden].each { |kind| same([kind, post(kind).status, STATE.runs.size, effects], [kind, 201, 2, [kind]]) }
  busy = post('always')
  same([busy.status, busy.headers['Retry-After'], JSON.parse(busy.body)['code'], STATE.runs.size, effects], [503, '1', 'service_unavailable', 4, []])
end

test 'a handler that waits for too long runs once' do
  Effect.connection.execute("SET idle_in_transaction_session_timeout = '200ms'")
  same([post('slow').status, STATE.runs.size, effects], [500, 1, []])
  logs('effects#create lost its connection, because it waited')
end

test 'a changed table is no error' do
  2.times { post('migrated') }
  Effect.connection.execute('ALTER TABLE effects ADD COLUMN more integer')
  same([post('migrated').status, effects.uniq], [201, ['migrated']])
end

test 'an exception goes on to Rails, and the key is free' do
  key = new_key
  same([post('bug', key: key).status, post('order', key: key).status, effects], [500, 201, ['order']])
  thrown = catch(:warden) { post('thrown', key: key = new_key) }
  same([thrown, effects, post('order', key: key).status], [nil, [], 201])
end

test 'there is an error before the commit if a retry could not get the response' do
  same([post('binary').status, post('endless').status, effects], [500, 500, []])
  logs('effects#create: the response is binary data')
  logs('effects#create: the response is a stream that does not end')
end

test 'a secret is shown once' do
  key = new_key
  same([post('secret', key: key).body.include?('secret'), post('secret', key: key).status], [true, 409])
end

test 'the log has a warning about work outside of the transaction' do
  post('idle')
  logs('effects#idle ran no statement in its transaction.')
  %w[elsewhere thread].each do |kind|
    PgIdempotency::Exchange::WARNED.clear
    LOG.string = +''
    post(kind)
    logs('effects#create wrote to another database or in another thread')
  end
  STATE.user_id = nil
  post('order')
  logs('effects#create got an Idempotency-Key, which has no effect')
ensure
  STATE.user_id = 42
end

test 'the keys can be in another database' do
  effects(OtherEffect)
  client = browser(PgIdempotency.new(Shop.routes, principal: ->(_env) { 42 }, connection_class: 'OtherRecord'))
  key = new_key
  same(Array.new(2) { post('idle', key: key, params: { elsewhere: 1 }, client: client).status }, [200, 200])
  same([effects(OtherEffect), OtherRecord.connection.select_value('SELECT count(*) FROM idempotency_keys')], [['elsewhere'], 1])
end

test 'a form has its key in a field, and the session, the flash and cookies work' do
  client = browser
  client.get('/form')
  key = client.response.body[/<input type="hidden" name="idempotency_key" value="(\h{8}-\h{4}-7\h{3}-[89ab]\h{3}-\h{12})">/, 1]
  responses = Array.new(2) { post('visit', key: nil, params: { idempotency_key: key }, client: client) }
  same(responses.map { |response| [response.status, response.headers.key?('Set-Cookie')] }, [[302, true], [302, false]])
  client.get('/thanks')
  same([client.response.body, effects], ['Saved. 1 yes', ['visit']])
end

test 'a browser gets a page if the key of its form belongs to another request' do
  form = { idempotency_key: new_key, sku: 'a' }
  post('order', key: nil, params: form)
  page = post('order', key: nil, params: { **form, sku: 'b' })
  same([page.status, page.media_type, page.body[%r{<h1>(.*)</h1>}, 1]], [422, 'text/html', 'You have already sent this form'])
  same(post('order', key: form[:idempotency_key], params: { sku: 'b' }).media_type, 'application/problem+json')
end

test 'a browser gets a page if its first request is still running' do
  key = new_key
  Watcher.transaction do
    Watcher.connection.execute("SELECT idempotency_begin(idempotency_key('user', '42'), '#{key}', 'a', sha256(''))")
    page = post('order', key: nil, params: { idempotency_key: key })
    same([page.status, page.media_type, page.body[%r{<h1>(.*)</h1>}, 1]], [409, 'text/html', 'Your request is still running'])
    raise ActiveRecord::Rollback
  end
end

test 'the field counts more than the header, and JSON has no field' do
  form = { idempotency_key: new_key }
  2.times { post('order', params: form) }
  2.times { post('order', key: nil, params: form.to_json, headers: { 'Content-Type' => 'application/json' }) }
  same(effects, ['order'] * 3)
end

test 'a request can be inside the transaction of a test' do
  Effect.connection.begin_transaction(joinable: false)
  key = new_key
  same([post('order', key: key).status, post('order', key: key).headers['Idempotent-Replay'], Effect.count], [201, 'true', 1])
  Effect.connection.rollback_transaction
  same(effects, [])
end

exit(!STATE.failed)
