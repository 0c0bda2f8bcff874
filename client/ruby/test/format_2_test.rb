# Keys in format 2, which a service in Rails has stored, still replay.
require_relative 'test_helper'
require 'minitest/mock'

class Format2Test < RequestTest
  ROWS = File.read(File.join(Server::ROOT, 'tests/formats/2/rows.sql'))
  KEY = '01890a5d-ac96-7b7c-8f89-37c3d0a6c00'.freeze

  def setup
    super
    keys = ROWS[/^COPY idempotency_keys FROM stdin;\n(.*?)^\\\.$/m, 1].lines
    principal = Internal::Keys.derived('user', 'rails')
    OBSERVER.exec("INSERT INTO principals VALUES ('#{principal}') ON CONFLICT DO NOTHING")
    OBSERVER.copy_data('COPY idempotency_keys FROM STDIN') do
      keys.grep(/\A#{principal}/).each { |row| OBSERVER.put_copy_data(row) }
    end
    OBSERVER.exec("UPDATE idempotency_keys SET expires_at = greatest(now(), created_at) + '1 day'")
  end

  def test_json_with_a_query
    response = retry_of('/redirect?next=%2Fa&b', "#{KEY}2", 'application/json', '{"sku": "A-1"}')
    assert_equal [303, '/effects/15'], [response.status, response.location]
  end

  def test_a_form
    assert_equal '<p>16</p>', retry_of_form('Zo%C3%AB+B').body
  end

  def test_another_form_is_refused
    assert_equal 422, retry_of_form('Ada').status
  end

  def test_an_upload
    file = %(name="file"; filename="a.txt"\r\nContent-Type: text/plain\r\n\r\ntwo words)
    parts = [%(name="title"\r\n\r\nreceipt), file]
    body = parts.map { |part| "--x\r\nContent-Disposition: form-data; #{part}\r\n" }.join
    response = retry_of('/upload', "#{KEY}4", 'multipart/form-data; boundary=x', "#{body}--x--\r\n")
    assert_equal '17 9', response.body
  end

  def test_a_new_key_needs_no_older_fingerprint
    form = { 'CONTENT_TYPE' => 'application/x-www-form-urlencoded', input: 'b=1&a=2' }
    Internal::OlderFingerprint.stub(:of, ->(*) { flunk 'it was computed' }) do
      assert_outcome(201, %w[a], post(env: form) { add('a') })
    end
  end

  private

  def retry_of_form(name)
    body = "idempotency_key=#{KEY}3&name=#{name}&tags[]=a&tags[]=b"
    retry_of('/form', nil, 'application/x-www-form-urlencoded', body)
  end

  def retry_of(path, key, type, body)
    post(path, key: key, user: 'rails', env: { 'CONTENT_TYPE' => type, input: body })
  end
end
