# What the application reads and what the client gets are the same with a key as without one.
require_relative 'test_helper'
require 'timeout'

class UnchangedExchangeTest < RequestTest
  class ExportsController < ItemsController
    include ActionController::Live

    private

    # Once the helpers for controller tests are loaded, Rails would run the action without a thread.
    def new_controller_thread(&action) = Thread.new(&action)
  end

  CHUNKED = { 'content-type' => 'text/plain', 'transfer-encoding' => 'chunked' }.freeze
  CHUNKS = ["a\r\n0123\r\n6789\r\n", "2;note=x\r\n\xC3\xA9\r\n", "0\r\n\r\n"].freeze
  TAKE_SOCKET = :close.to_proc
  UPLOAD = "--x\r\ncontent-disposition: form-data; name=\"file\"; " \
           "filename=\"a\"\r\n\r\nabc\r\n--x--\r\n".freeze

  def setup
    super
    @key = new_key
  end

  { own_commits: false, one_transaction: true }.each do |guarantee, atomic|
    path = atomic ? '/items' : '/own'

    define_method("test_an_empty_body_keeps_its_type_with_#{guarantee}") do
      responses = Array.new(2) do
        post(path, key: @key) { add('a') && head(:ok, content_type: 'application/pdf') }
      end
      assert_equal([['application/pdf', nil], ['application/pdf', 'true']],
                   responses.map do |response|
                     [response['Content-Type'], response['Idempotent-Replay']]
                   end)
    end

    define_method("test_an_empty_error_is_not_taken_for_a_page_with_#{guarantee}") do
      first, retried = Array.new(2) { post(path, key: @key) { head :conflict } }
      assert_equal ['text/html', 409, 'true'],
                   [first['Content-Type'], retried.status, retried['Idempotent-Replay']]
    end

    define_method(
      "test_a_body_without_a_type_gets_the_type_of_earlier_middleware_with_#{guarantee}"
    ) do
      app = Rack::ContentType.new(keyed(atomic) { [200, {}, ['4821e07']] }, 'text/csv')
      responses = Array.new(2) { post(key: @key, app: app) }
      assert_equal([%w[text/csv 4821e07]] * 2,
                   responses.map { |response| [response['Content-Type'], response.body] })
    end

    define_method(
      "test_chunks_that_the_application_frames_are_stored_as_content_with_#{guarantee}"
    ) do
      app = keyed(atomic) { [200, CHUNKED.dup, CHUNKS] }
      2.times do
        response = post(key: @key, app: app)
        assert_equal [nil, "0123\r\n6789é".b], [response['Transfer-Encoding'], response.body.b]
      end
    end

    define_method("test_earlier_middleware_can_search_a_binary_body_with_#{guarantee}") do
      app = keyed(atomic) { [200, { 'content-type' => 'image/jpeg' }, ["\xFF\xD8".b]] }
      2.times { refute_match(%r{</body>}, app.call(environment).last.first) }
    end

    define_method("test_a_file_is_replayed_with_#{guarantee}") do
      responses = Array.new(2) do
        post(path, key: @key) { add('a') && send_file(__FILE__, type: 'text/csv') }
      end
      assert_equal([['text/csv', File.binread(__FILE__)]] * 2,
                   responses.map { |one| [one['Content-Type'], one.body.b] })
    end

    define_method("test_an_action_sees_that_it_has_responded_with_#{guarantee}") do
      assert_outcome(422, [], post(path) { head(422) && (performed? || add('a')) })
    end

    define_method("test_an_exception_gets_the_error_page_of_the_application_with_#{guarantee}") do
      page = lambda do |env|
        [404, { 'content-type' => 'text/html' }, ["Our page for #{env['PATH_INFO']}"]]
      end
      app = ActionDispatch::ShowExceptions.new(routes_with(atomic: atomic), page)
      assert_equal 'Our page for /404', post(app: app) { add('a') && Item.find(0) }.body
    end

    define_method(
      "test_a_session_that_the_action_leaves_alone_sends_no_cookie_with_#{guarantee}"
    ) do
      cookie = { 'HTTP_COOKIE' => post(key: nil) { session[:user] = 7 }['Set-Cookie'][/\A[^;]*/] }
      assert_nil post(path, env: cookie) { add('a') }['Set-Cookie']
      assert_equal '7', post(path, env: cookie) { render plain: session[:user] }.body
    end

    define_method("test_later_middleware_chooses_where_an_upload_goes_with_#{guarantee}") do
      file = StringIO.new
      app = keyed(atomic) do |env|
        env['rack.multipart.tempfile_factory'] = ->(*) { file }
        Rack::Request.new(env).POST
        [201, {}, []]
      end
      post(app: app, env: { input: UPLOAD, 'CONTENT_TYPE' => 'multipart/form-data; boundary=x' })
      assert_equal 'abc', file.string
    end
  end

  def test_a_stream_of_chunks_keeps_its_frames_only_for_the_first_client
    app = keyed(false) { [200, CHUNKED.dup, CHUNKS.each] }
    responses = Array.new(2) do
      _, headers, body = app.call(environment)
      [headers['transfer-encoding'], body.each.to_a.join]
    end
    assert_equal [['chunked', CHUNKS.join], [nil, "0123\r\n6789é"]], responses
  end

  def test_a_body_that_only_claims_to_be_chunked_keeps_its_bytes
    ['plain', "9\r\nshort", "2\r\nlong\r\n0\r\n\r\n"].each do |text|
      assert_equal text, post(app: keyed(true) { [200, CHUNKED.dup, [text]] }).body
    end
  end

  def test_another_transfer_encoding_gets_no_length
    _, headers, = keyed(true) do
      [200, { 'content-type' => 'application/json', 'transfer-encoding' => 'identity' }, ['{}']]
    end.call(environment)
    assert_equal ['identity', nil], headers.to_h.transform_keys(&:downcase).values_at(
      'transfer-encoding', 'content-length'
    )
  end

  def test_with_own_commits_the_application_can_take_the_socket
    app = keyed(false) { Item.create!(name: 'a') && [200, { 'rack.hijack' => TAKE_SOCKET }, []] }
    assert_same TAKE_SOCKET, app.call(environment)[1]['rack.hijack']
    assert_includes app.call(environment).last.join, 'response_not_kept'
  end

  def test_one_transaction_refuses_an_application_that_takes_the_socket
    app = keyed(true) { Item.create!(name: 'a') && [200, { 'rack.hijack' => TAKE_SOCKET }, []] }
    assert_includes assert_raises(TypeError) { app.call(environment) }.message, 'atomic: false'
    assert_empty items
  end

  def test_with_own_commits_a_proxy_can_send_a_file
    app = Rack::Sendfile.new(routes_with(atomic: false), 'X-Sendfile')
    first, retried = Array.new(2) { post(key: @key, app: app) { add('a') && send_file(__FILE__) } }
    assert_equal [File.expand_path(__FILE__), '', File.binread(__FILE__)],
                 [first['X-Sendfile'], first.body, retried.body.b]
  end

  def test_a_live_action_runs_to_its_end_after_a_hang_up
    hung_up = Queue.new
    export = proc do
      response.stream.write('one')
      hung_up.pop
      20.times { response.stream.write('.') }
      Item.connection_pool.with_connection { add('a') }
      response.stream.close
    end
    app = keyed(false, &ExportsController.action(:create))
    Timeout.timeout(60) do
      body = app.call(environment.merge('test.handler' => export)).last
      assert_raises(Errno::EPIPE) { body.each { |_part| (hung_up << true) && raise(Errno::EPIPE) } }
      body.close
    end
    assert_equal [["one#{'.' * 20}"], %w[a]], [app.call(environment).last, items]
  end

  private

  def keyed(atomic, &app) = PgIdempotency.new(app, principal: ->(_env) { 42 }, atomic: atomic)

  def environment
    Rack::MockRequest.env_for(
      '/items', method: 'POST', 'HTTP_IDEMPOTENCY_KEY' => @key, 'SERVER_PROTOCOL' => 'HTTP/1.1'
    )
  end
end
