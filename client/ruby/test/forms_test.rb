# The hidden field with the key.
require_relative 'test_helper'

class FormsTest < RequestTest
  %i[urlencoded multipart].each do |encoding|
    define_method("test_equal_fields_of_a_#{encoding}_form_are_one_key") do
      key = new_key
      2.times { submit(encoding, [key, key]) }
      assert_equal [[key], 1], [stored_keys, items.size]
    end
  end

  def test_different_fields_of_a_multipart_form_are_refused
    assert_outcome 400, [], submit(:multipart, [new_key, new_key])
  end

  def test_different_fields_are_refused_if_any_text_is_a_key
    Item.connection.execute("SET idempotency.key_format = 'text'")
    assert_outcome 400, [], submit(:urlencoded, %w[a b])
  ensure
    Item.connection_pool.disconnect!
  end

  def test_a_second_field_without_a_value_does_not_hide_the_key
    key = new_key
    form = urlencoded([key])
    form[:input] += '&idempotency_key'
    assert_outcome 201, %w[a], post(key: nil, env: form) { add('a') }
    assert_equal [key], stored_keys
  end

  def test_the_name_of_the_field_can_have_escapes
    key = new_key
    form = urlencoded([]).merge(input: "not_idempotency_key=1&idempotency%5Fkey=#{key}")
    post(key: nil, env: form) { add('a') }
    assert_equal [key], stored_keys
  end

  def test_the_handler_gets_the_file_of_a_form_with_the_field
    response = post(key: nil, env: multipart([new_key])) { add(params[:file].read) }
    assert_outcome 201, %w[content], response
  end

  private

  def submit(encoding, keys)
    post(key: nil, env: send(encoding, keys)) { add(SecureRandom.hex) }
  end

  def urlencoded(keys)
    { 'CONTENT_TYPE' => 'application/x-www-form-urlencoded',
      input: URI.encode_www_form(idempotency_key: keys, name: 'a') }
  end

  def multipart(keys)
    parts = keys.map { |key| %(name="idempotency_key"\r\n\r\n#{key}) }
    parts << %(name="file"; filename="a.txt"\r\n\r\ncontent)
    body = parts.map { |part| "--x\r\nContent-Disposition: form-data; #{part}\r\n" }.join
    { 'CONTENT_TYPE' => 'multipart/form-data; boundary=x', input: "#{body}--x--\r\n" }
  end
end
