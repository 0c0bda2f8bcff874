# Long, compressed and deeply nested bodies.
require_relative 'test_helper'
require 'zlib'

class BodiesTest < RequestTest
  MEGABYTE = 1024 * 1024
  ORDER = '{"sku": "A", "sent_at": 1}'.freeze

  # An input of Rack that never ends, and has no content.
  class Endless
    def read(length, _buffer = nil) = @read ||= "\0" * length
    def rewind = nil
  end

  def test_long_requests_and_responses_need_little_memory
    # Ruby usually lets 32 MB of garbage pile up.
    environment = Size.of(
      { 'RUBY_GC_MALLOC_LIMIT' => '4000000', 'RUBY_GC_MALLOC_LIMIT_MAX' => '4000000' }, full: {}
    )
    program = File.join(__dir__, 'support/with_little_memory.rb')
    assert_equal <<~TEXT, Server.run(environment, RbConfig.ruby, program)
      bytes 201
      file 201
      broken_upload 201
      text_field 413
      form 201
      form_with_the_field 413
      form_without_a_key 201
      endless_response TypeError
      response_that_ignores_errors TypeError
    TEXT
  end

  def test_a_length_above_the_limit_is_refused_without_reading
    env = { 'CONTENT_TYPE' => 'multipart/form-data; boundary=x',
            'CONTENT_LENGTH' => ((2048 * MEGABYTE) + 1).to_s, 'rack.input' => Object.new }
    status, headers, body = call(env.merge('HTTP_IDEMPOTENCY_KEY' => new_key))
    assert_equal [413, 'application/problem+json'], [status, headers['Content-Type']]
    assert_equal ['content_too_large', 'Content Too Large'],
                 JSON.parse(body.first).values_at('code', 'title')
  end

  def test_the_limit_applies_to_an_upload_only_if_it_has_the_field
    statuses = %w[idempotency_key about_idempotency_key].map do |name|
      input = StringIO.new(
        %(--x\r\nContent-Disposition: form-data; name="#{name}"\r\n\r\n#{new_key}\r\n--x--\r\n)
      )
      call('CONTENT_TYPE' => 'multipart/form-data; boundary=x',
           'CONTENT_LENGTH' => (3000 * MEGABYTE).to_s, 'rack.input' => input).first
    end
    assert_equal [413, 201], statuses
  end

  def test_a_body_without_a_length_is_refused_at_the_limit
    assert_equal 413, call('HTTP_IDEMPOTENCY_KEY' => new_key, 'rack.input' => Endless.new).first
  end

  def test_a_body_without_a_length_counts
    key = new_key
    assert_equal([201, 422], %w[[1] [2]].map do |text|
      call('HTTP_IDEMPOTENCY_KEY' => key, 'rack.input' => StringIO.new(text)).first
    end)
  end

  def test_a_long_body_is_covered_as_its_bytes
    body = "--x--x#{'a' * ((64 * MEGABYTE) - 7)}--x-"
    { 'text/plain' => body,
      'multipart/mixed; boundary=x' => body.gsub('--x', '--') }.each do |type, covered|
      key = new_key
      send_body(key, body, 'CONTENT_TYPE' => type)
      assert_equal [fingerprint_covering(covered)], fingerprints_of(key)
    end
  end

  def test_the_copy_of_an_input_leaves_no_file
    text = StringIO.new('[1]')
    input = Object.new.tap do |once|
      once.define_singleton_method(:read) { |*arguments| text.read(*arguments) }
    end
    env = { 'HTTP_IDEMPOTENCY_KEY' => new_key, 'rack.input' => input,
            'rack.response_finished' => [] }
    copy = nil
    call(env, ->(given) { (copy = given['rack.input']) && [201, {}, []] })
    assert_equal 0, copy.stat.nlink
    env['rack.response_finished'].each { |callback| callback.call(env, 201, {}, nil) }
    assert_predicate copy, :closed?
  end

  def test_deeply_nested_json_gets_the_response_that_it_gets_without_a_key
    deep = ('[' * 100_000) + (']' * 100_000)
    assert_equal([201, 201], [nil, new_key].map { |key| send_body(key, deep).status })
  end

  def test_a_response_can_refill_its_buffer
    buffer = +''
    body = Enumerator.new { |parts| %w[aa bb].each { |text| parts << buffer.replace(text) } }
    assert_equal %w[aabb],
                 call({ 'HTTP_IDEMPOTENCY_KEY' => new_key }, ->(_env) { [200, {}, body] }).last
  end

  %w[gzip x-gzip GZIP].each do |encoding|
    define_method("test_a_retry_with_#{encoding}_can_be_compressed_again") do
      assert_replay [gzip(ORDER, time: 1), encoding], [gzip(ORDER, time: 2), encoding]
    end
  end

  def test_a_retry_can_have_another_encoding
    assert_replay [Zlib.deflate(ORDER), 'deflate'], [ORDER.delete(' '), nil]
    assert_replay [gzip(ORDER[0, 5]) + gzip(ORDER[5..]), 'gzip'], [ORDER, nil]
  end

  def test_ignored_fields_apply_to_the_decoded_body
    app = rack_app(routes: { '/items' => { ignored_fields: ['/sent_at'] } })
    assert_replay [gzip(ORDER), 'gzip'], [gzip(ORDER.sub('1', '2')), 'gzip'], app: app
  end

  def test_another_compressed_body_is_refused
    key = new_key
    statuses = %w[A B].map do |sku|
      send_body(key, gzip(ORDER) + gzip(sku), 'HTTP_CONTENT_ENCODING' => 'gzip').status
    end
    assert_equal [201, 422], statuses
  end

  def test_the_handler_gets_the_compressed_body
    body = gzip(ORDER)
    echo = PgIdempotency.new(->(env) { [201, {}, [env['rack.input'].read]] },
                             principal: ->(_env) { 42 }, atomic: true)
    assert_equal body, send_body(new_key, body, { 'HTTP_CONTENT_ENCODING' => 'gzip' }, echo).body.b
  end

  def test_a_key_that_was_stored_with_the_compressed_bytes_replays
    assert_replay [gzip(ORDER), nil], [gzip(ORDER), 'gzip']
  end

  def test_a_body_that_cannot_be_decoded_counts_as_it_was_sent
    ['plain', '', gzip(ORDER)[..-3], "#{gzip(ORDER)}more",
     gzip("\0" * ((64 * MEGABYTE) + 1))].each do |body|
      key = new_key
      send_body(key, body, 'HTTP_CONTENT_ENCODING' => 'gzip')
      assert_equal [fingerprint_covering(body)], fingerprints_of(key)
    end
  end

  private

  def fingerprint_covering(body)
    plain_hash = OpenSSL::Digest.hexdigest('SHA256', "POST\n/items\n#{body}")
    secret = Internal::Sealing::Secret.new(ENV.fetch('IDEMPOTENCY_SECRET').split(',').first)
    secret.fingerprint(Internal::Keys.owner(user: '42'), plain_hash)
  end

  def fingerprints_of(key)
    observe("SELECT encode(request_sha256, 'hex') FROM idempotency_keys WHERE key = '#{key}'")
  end

  def call(env, handler = ->(_env) { [201, {}, ['{}']] })
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: true)
    app.call({ 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/items' }.merge(env))
  end

  def send_body(key, body, env = {}, app = rack_app)
    post(
      key: key, app: app, env: { 'CONTENT_TYPE' => 'application/json', input: body.b }.merge(env)
    )
  end

  def gzip(text, time: 1)
    writer = Zlib::GzipWriter.new(StringIO.new(''.b), Zlib::BEST_SPEED)
    writer.mtime = time
    writer.write(text)
    writer.finish.string
  end

  # Each request is a body and its encoding.
  def assert_replay(*requests, app: rack_app)
    key = new_key
    responses = requests.map do |body, encoding|
      send_body(key, body, { 'HTTP_CONTENT_ENCODING' => encoding }, app)
    end
    assert_equal([[201, nil], [201, 'true']],
                 responses.map { |response| [response.status, response['Idempotent-Replay']] })
  end
end
