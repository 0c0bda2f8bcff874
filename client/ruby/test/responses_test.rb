# Responses that a retry cannot get: some redirects, throws, endless streams and one-time secrets.
require_relative 'test_helper'

class ResponsesTest < RequestTest
  SECRET = 'open-sesame'.freeze

  [300, 304, 307, 308].each do |status|
    define_method("test_status_#{status}_after_a_write_is_an_error") do
      response = post { add('a') && head(status, location: '/thanks') }
      assert_outcome 500, [], response
      assert_match(%r{POST /items .*#{status}.* 303}, log)
    end
  end

  def test_a_redirect_without_a_location_after_a_write_is_an_error
    assert_outcome(500, [], post { add('a') && head(:found) })
  end

  def test_a_temporary_redirect_without_a_key_keeps_its_write
    assert_outcome 307, %w[a], post(key: nil) { add('a') && redirect_to('/thanks', status: 307) }
  end

  def test_a_throw_goes_on_and_leaves_the_key_free
    key = new_key
    assert_nil catch(:warden) { post(key: key) { add('a') && throw(:warden) } }
    assert_empty items
    assert_outcome 201, %w[b], post('/items/b', key: key) { add('b') }
  end

  def test_an_endless_stream_is_an_error_before_the_commit
    response = post do
      add('a')
      self.response_body = Enumerator.new { |parts| loop { parts << ('x' * (2**20)) } }
    end
    assert_outcome 500, [], response
    assert_includes log, 'POST /items: the response is a stream that does not end'
  end

  def test_a_secret_in_json_is_shown_once
    key = new_key
    first, retried = Array.new(2) do
      post(key: key) do
        request.idempotency.one_time_secret
        render json: { id: SecureRandom.uuid, name: add('a').name, secret: SECRET },
               status: :created
      end
    end
    assert_includes first.body, SECRET
    assert_equal 409, retried.status
    assert_equal [JSON.parse(first.body)['id']], observe('SELECT resource_id FROM idempotency_keys')
  end

  def test_a_secret_in_a_server_error_does_not_reach_postgresql
    response = nil
    server_log = logging_statements do
      response = post do
        request.idempotency.one_time_secret
        headers['X-Token'] = SECRET
        render plain: SECRET, status: 500, location: "/#{SECRET}"
      end
    end
    assert_equal [500, SECRET, "/#{SECRET}", SECRET],
                 [response.status, response.body, response.location, response['X-Token']]
    assert_includes server_log, 'idempotency_close'
    refute_includes server_log, SECRET
    refute_includes server_log, SECRET.unpack1('H*')
  end
end
