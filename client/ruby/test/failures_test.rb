# Handlers that end without a response that a retry could get.
require_relative 'test_helper'

class FailuresTest < RequestTest
  def test_an_exception_goes_on_to_rails_and_leaves_the_key_free
    key = new_key
    assert_outcome 500, [], post(key: key) { add('a') && raise('a bug') }
    assert_outcome 201, %w[b], post('/items/b', key: key) { add('b') }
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
    assert_includes log, 'items#create: the response is a stream that does not end'
  end
end
