# Where the gem finds its secrets, and what it does without one.
require 'minitest/mock'
require_relative 'test_helper'

class SecretsTest < RequestTest
  OURS = ('o' * 32).freeze
  OTHER = ('x' * 32).freeze
  ADVICE = /IDEMPOTENCY_SECRET.*openssl rand -hex 32/
  # A build loads the application in production, where it has no credentials.
  BUILD = <<~RUBY.freeze
    require 'logger'
    require 'rails'
    require 'pg_idempotency'
    class Build < Rails::Application
      config.root = Dir.pwd
      config.eager_load = false
      config.logger = Logger.new($stdout)
      config.middleware.use PgIdempotency, principal: ->(_env) {}
    end
    Build.initialize!
    puts 'built'
  RUBY

  def setup
    super
    @variable = ENV.delete('IDEMPOTENCY_SECRET')
  end

  def teardown
    ENV['IDEMPOTENCY_SECRET'] = @variable
    super
  end

  def test_secret_key_base_is_enough
    key = new_key
    assert_equal [nil, 'true'], Array.new(2) { post(key: key).headers['Idempotent-Replay'] }
    assert_sealed_with Rails.application.secret_key_base
  end

  def test_the_option_comes_first
    ENV['IDEMPOTENCY_SECRET'] = OTHER
    post(app: rack_app(secret: OURS))
    assert_sealed_with OURS
  end

  def test_the_variable_stands_in_for_an_empty_option
    ENV['IDEMPOTENCY_SECRET'] = "#{OURS},#{OTHER}"
    post(app: rack_app(secret: ' , '))
    assert_sealed_with OURS
  end

  def test_a_key_of_secret_key_base_replays_after_we_got_our_own_secret
    key = new_key
    post(key: key, app: rack_app)
    assert_equal 'true', post(key: key, app: rack_app(secret: OURS)).headers['Idempotent-Replay']
  end

  def test_a_new_secret_key_base_refuses_the_retry
    key = new_key
    post(key: key) { add 'first' }
    response = Rails.application.stub(:secret_key_base, 'new') { post(key: key) { add 'second' } }
    assert_outcome 409, ['first'], response
    assert_includes log, label_of(Rails.application.secret_key_base)
  end

  def test_without_a_secret_a_key_fails_before_the_handler
    [true, false].each do |atomic|
      app = PgIdempotency.new(->(_env) { flunk }, principal: ->(_env) { 7 }, atomic: atomic)
      error = without_rails { assert_raises(Internal::Refused) { post(app: app) } }
      assert_match ADVICE, error.message
    end
    assert_match ADVICE, log
    assert_empty stored_keys
  end

  def test_without_a_secret_the_start_logs_an_error_and_other_requests_work
    assert_equal(201, without_rails { post(key: nil, app: rack_app).status })
    assert_equal 1, log.scan(ADVICE).size
  end

  def test_a_missing_key_gets_its_400_without_a_secret
    routes = { '/**' => { key_required: true } }
    assert_equal(400, without_rails { post(key: nil, app: rack_app(routes: routes)).status })
  end

  def test_a_short_secret_is_never_skipped_or_logged
    ENV['IDEMPOTENCY_SECRET'] = OTHER
    app = rack_app(secret: "#{OURS},hunter2")
    assert_match ADVICE, log
    error = assert_raises(Internal::Refused) { post(app: app) }
    refute_match(/hunter2|#{OURS}/, log + error.message)
  end

  def test_inspect_shows_no_secret
    app = rack_app(secret: OURS)
    post(app: app)
    refute_includes app.inspect, OURS
  end

  def test_the_option_has_to_be_a_string
    error = assert_raises(ArgumentError) { rack_app(secret: [OURS]) }
    assert_equal 'secret has to be a string', error.message
  end

  def test_a_build_needs_no_secret
    environment = { 'RAILS_ENV' => 'production', 'SECRET_KEY_BASE' => nil }
    library = "-I#{Server::ROOT}/client/ruby/lib"
    output = Dir.mktmpdir do |folder|
      Server.run(environment, RbConfig.ruby, library, '-e', BUILD, chdir: folder)
    end
    assert_includes output, 'built'
    refute_match ADVICE, output
  end

  private

  def without_rails(&block) = Rails.stub(:application, nil, &block)
  def label_of(secret) = Internal::Sealing::Secret.new(secret).label.unpack1('H*')

  def assert_sealed_with(secret)
    labels = observe("SELECT encode(substr(request_sha256, 1, 8), 'hex') FROM idempotency_keys")
    assert_equal [label_of(secret)], labels
    refute_match ADVICE, log
  end
end
