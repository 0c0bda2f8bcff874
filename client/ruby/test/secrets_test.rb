# Responses with a one-time secret.
require_relative 'test_helper'

class SecretsTest < RequestTest
  SECRET = 'open-sesame'.freeze

  [201, 303, 422, 500].each do |status|
    define_method("test_a_secret_with_status_#{status}_does_not_reach_the_server") do
      response = nil
      server_log = logging_statements { response = post_secret(status, new_key) }
      assert_equal [status, SECRET, "/#{SECRET}", SECRET],
                   [response.status, response.body, response.location, response['X-Token']]
      assert_includes server_log, 'idempotency_close'
      refute_includes server_log, SECRET
      refute_includes server_log, SECRET.unpack1('H*')
    end
  end

  [201, 303].each do |status|
    define_method("test_a_secret_with_status_#{status}_is_shown_once") do
      key = new_key
      post_secret(status, key)
      assert_outcome 409, %w[a], post_secret(status, key)
    end
  end

  def test_a_refusal_with_a_secret_rolls_back_and_leaves_the_key_free
    assert_outcome 422, [], post_secret(422, new_key)
    assert_empty stored_keys
  end

  def test_a_secret_in_json_is_shown_once
    key = new_key
    first, retried = Array.new(2) do
      post(key: key) do
        request.idempotency.one_time_secret
        render json: { id: SecureRandom.uuid, name: add('a').name, secret: SECRET }, status: :created
      end
    end
    assert_includes first.body, SECRET
    assert_equal 409, retried.status
    assert_equal [JSON.parse(first.body)['id']], observe('SELECT resource_id FROM idempotency_keys')
  end

  private

  def post_secret(status, key)
    post(key: key) do
      add('a')
      request.idempotency.one_time_secret
      headers['X-Token'] = SECRET
      render plain: SECRET, status: status, location: "/#{SECRET}"
    end
  end
end
