# Inputs and bodies that Rack allows, also in version 3.
require_relative 'test_helper'

class RackTest < RequestTest
  FORM = 'application/x-www-form-urlencoded'.freeze
  ECHO = ->(env) { [201, {}, [env['rack.input'].read]] }

  # An input without the method rewind.
  class Once
    def initialize(text)
      @text = StringIO.new(text)
    end

    def read(*arguments) = @text.read(*arguments)
  end

  def test_a_handler_reads_a_form_without_a_key
    assert_equal 'a=1', call(ECHO, 'rack.input' => StringIO.new('a=1'), 'CONTENT_TYPE' => FORM)
  end

  def test_a_handler_reads_an_input_without_rewind
    assert_equal '[1]', call(ECHO, keyed('rack.input' => Once.new('[1]')))
  end

  def test_an_input_that_is_used_up_is_an_error
    env = keyed('rack.input' => Once.new(''), 'CONTENT_LENGTH' => '3')
    assert_includes assert_raises(RuntimeError) { call(ECHO, env) }.message, 'RewindableInput'
  end

  def test_the_hidden_field_of_a_form_that_is_used_up_is_not_ignored
    env = { 'rack.input' => Once.new(''), 'CONTENT_TYPE' => FORM,
            'rack.request.form_hash' => { 'idempotency_key' => new_key } }
    assert_includes assert_raises(RuntimeError) { call(ECHO, env) }.message, 'RewindableInput'
  end

  # An input whose method rewind does nothing, as that of a server which does not buffer.
  class Forward < Once
    def rewind = false
  end

  { an_input_that_was_read_in_part: -> { Once.new('file') },
    an_input_that_does_not_go_back: -> { Forward.new('') },
    an_input_that_was_replaced: -> { StringIO.new('name=a') } }.each do |name, input|
    define_method("test_#{name}_gets_one_warning") do
      2.times { call(ECHO, keyed('rack.input' => input.call, 'CONTENT_LENGTH' => '100')) }
      assert_equal 1, log.scan(%r{^POST /items got less of its body.*another file.*RewindableInput})
                         .size
    end
  end

  def test_an_upload_in_chunks_that_was_taken_out_of_the_input_gets_a_warning
    upload = { 'CONTENT_TYPE' => 'multipart/form-data; boundary=a',
               'rack.request.form_hash' => { 'file' => {} } }
    call(ECHO, keyed(upload.merge('rack.input' => StringIO.new)))
    assert_includes log, 'less of its body'
  end

  def test_a_whole_body_and_a_decompressed_one_get_no_warning
    %w[6 2].each do |length|
      call(ECHO, keyed('rack.input' => Once.new('[1, 1]'), 'CONTENT_LENGTH' => length))
    end
    refute_includes log, 'less of its body'
  end

  def test_a_body_without_each_is_stored
    body = ->(stream) { (stream << 'one ').write('two') && stream.close }
    env = { 'HTTP_IDEMPOTENCY_KEY' => new_key }
    assert_equal 'one two', call(->(_env) { [200, {}, body] }, env)
    assert_equal 'one two', call(ECHO, env)
  end

  def test_the_host_in_a_target_does_not_count
    env = { 'HTTP_IDEMPOTENCY_KEY' => new_key, 'rack.input' => StringIO.new('[1]') }
    call(ECHO, env.merge('REQUEST_URI' => 'http://example.org/items'))
    assert_equal '[1]', call(ECHO, env)
  end

  def test_a_response_in_place_of_the_handler_has_none_of_its_cookies
    response = post do
      cookies[:order] = 'made'
      fail_with('query_canceled')
    end
    assert_equal [503, nil], [response.status, response['Set-Cookie']]
  end

  private

  def keyed(env) = env.merge('HTTP_IDEMPOTENCY_KEY' => new_key)

  # Returns the body of the response.
  def call(handler, env)
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: true)
    app.call({ 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/items' }.merge(env)).last.join
  end
end
