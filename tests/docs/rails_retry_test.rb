# An application's own test of a retry, in the application of the gem's README.
require 'test_helper'

class RetryTest < ActionDispatch::IntegrationTest
  test 'a retry is replayed' do
    key = '01890a5d-ac96-7b7c-8f89-37c3d0a6c001'
    headers = { 'Authorization' => 'Bearer secret', 'Idempotency-Key' => key }
    assert_difference('Order.count', 1) do
      2.times { post '/orders', params: { sku: 'A-1' }, headers: headers }
    end
    assert_equal 'true', response.headers['Idempotent-Replay']
  end
end
