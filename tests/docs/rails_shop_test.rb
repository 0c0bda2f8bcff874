# The claims of pg_idempotency.rb about tests. tests/docs/packages.sh runs them in the
# application of the README.
require 'test_helper'

class ShopTest < ActionDispatch::IntegrationTest
  KEY = '01890a5d-ac96-7b7c-8f89-37c3d0a6c002'.freeze
  KEYS = "SELECT count(*) FROM idempotency.idempotency_keys WHERE key = '#{KEY}'".freeze

  def hooks = @hooks ||= []

  setup do
    seen = hooks
    Order.after_commit { seen << sku }
  end

  def order(key)
    headers = { 'Authorization' => 'Bearer secret', 'Idempotency-Key' => key }
    post '/orders', params: { sku: 'A-1' }, headers: headers, as: :json
    assert_equal [201, nil], [response.status, response.headers['Idempotent-Replay']]
  end

  test 'a hook runs' do
    order(KEY)
    assert_equal %w[A-1], hooks
  end

  test 'the key of another test has rolled back' do
    order(KEY)
  end

  uses_transaction :test_a_key_is_committed_without_the_transaction_of_the_test
  test 'a key is committed without the transaction of the test' do
    order(KEY)
    other = PG.connect(dbname: 'shop_test')
    assert_equal %w[1], other.exec(KEYS).column_values(0)
    other.exec('TRUNCATE idempotency.idempotency_keys')
  ensure
    other&.close
  end
end
