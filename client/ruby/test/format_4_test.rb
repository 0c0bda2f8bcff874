# A row of format 4 can have an empty Content-Type, for a body that had no type.
require_relative 'test_helper'

class Format4Test < RequestTest
  KEY = '01890a5d-ac96-7b7c-8f89-37c3d0a6c004'.freeze
  UNTYPED = '{"body": "hello", "headers": {"Content-Type": ""}}'.freeze

  def test_an_empty_type_is_not_replayed
    post(key: KEY) { Item.create!(name: 'a') }
    OBSERVER.exec_params('UPDATE idempotency_keys SET response_status = -200, response_body = $1',
                         [UNTYPED])
    replay = post(key: KEY)
    assert_equal 'hello', replay.body
    refute_equal '', replay.headers['Content-Type']
  end
end
