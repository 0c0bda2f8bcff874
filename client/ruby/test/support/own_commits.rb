# What the tests of own commits share.
require_relative '../test_helper'
require_relative 'proxy_control'

class OwnCommitsCase < RequestTest
  def setup
    super
    @key = new_key
  end

  private

  def own(key: @key, **options, &handler) = post('/own', key: key, **options, &handler)
  def code_of(response) = JSON.parse(response.body)['code']
  def background = Internal::OwnCommits::Background

  # Returns :ran, :replayed or the code of the problem.
  def retried(**options)
    has_run = false
    response = own(**options) { has_run = true }
    return :ran if has_run

    response['Idempotent-Replay'] ? :replayed : code_of(response).to_sym
  end

  # Sends a request whose handler fails after the block. Returns what its retry does.
  def retry_after_failure(&handler)
    has_finished = false
    response = own do
      instance_exec(&handler)
      has_finished = true
      head :internal_server_error
    end
    assert_equal [500, true], [response.status, has_finished], log
    retried
  end

  def in_thread
    Thread.new do
      yield
    ensure
      Item.connection_pool.release_connection
    end
  end

  # Lets the time pass after which a retry takes the key over, and sends one. Neither is work of the
  # handler that calls it.
  def take_over
    Internal::Current.with(nil) do
      OBSERVER.exec("UPDATE idempotency_keys SET created_at = created_at - interval '6 minutes'")
      in_thread { own { add('retry') } }.value
    end
  end

  def with_database(**configuration)
    ActiveRecord::Base.establish_connection(
      adapter: 'postgresql', database: 'shop', checkout_timeout: 120, **configuration
    )
    yield
  ensure
    background.wait
    ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
  end

  def with_proxy
    ProxyControl.open do |proxy, folder|
      with_database(host: folder, min_messages: 'error', application_name: 'proxied') do
        yield proxy
      ensure
        proxy.come_back
      end
    end
  end
end
