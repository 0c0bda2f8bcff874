# A handler that raises after it has written a part of its response, and earlier middleware that
# reads the response.
require_relative 'test_helper'

class PartialResponsesTest < RequestTest
  class ExportsController < ItemsController
    idempotent principal: -> { 42 }, atomic: true
    rescue_from(IOError) { head :internal_server_error unless performed? }
  end

  EXPORT = ExportsController.action(:create)

  def test_an_error_after_a_part_commits_nothing_although_rescue_from_hides_it
    assert_raises(IOError) do
      post(app: EXPORT) { response.stream.write('begun') && add('a') && raise(IOError) }
    end
    assert_equal [[], []], [items, stored_keys]
  end

  def test_a_body_that_raises_after_a_part_commits_nothing
    response = post do
      self.response_body = Enumerator.new { |out| (out << 'begun') && add('a') && raise(IOError) }
    end
    assert_outcome 500, [], response
  end

  def test_a_response_that_is_written_in_parts_commits
    assert_outcome(200, %w[a], post(app: EXPORT) { response.stream.write('whole') && add('a') })
  end

  { one_transaction: '/items', own_commits: '/own' }.each do |mode, path|
    define_method("test_a_header_that_middleware_makes_from_the_body_fits_the_replay_#{mode}") do
      signing = lambda do |env|
        status, headers, body = Shop.call(env)
        parts = body.to_enum.to_a.tap { body.close }
        [status, headers.merge('x-signature' => parts.join.reverse), parts]
      end
      key = new_key
      responses = Array.new(2) { post(path, key: key, app: signing) { render json: add('a') } }
      assert_equal([responses.first.body.reverse] * 2, responses.map { |one| one['X-Signature'] })
    end
  end
end
