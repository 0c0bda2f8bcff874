# Forms as a person sees them: pages, cookies, the session and the flash.
require_relative 'test_helper'
require 'action_dispatch/testing/integration'

class BrowserTest < RequestTest
  FIELD =
    /<input type="hidden" name="idempotency_key" value="(\h{8}-\h{4}-7\h{3}-[89ab]\h{3}-\h{12})">/
  FETCH = { 'Sec-Fetch-Mode' => 'cors' }.freeze
  HTMX = { 'HX-Request' => 'true' }.freeze
  TURBO = { 'X-Turbo-Request-Id' => '1',
            'Accept' => 'text/vnd.turbo-stream.html, text/html' }.freeze

  def setup
    super
    @browser = ActionDispatch::Integration::Session.new(Shop)
  end

  def test_a_form_has_its_key_in_a_field_and_the_session_the_flash_and_cookies_work
    form = visit(:get) { render inline: '<%= form_tag("/items") { idempotency_field } %>' }
    responses = Array.new(2) do
      visit(:post, params: { idempotency_key: form.body[FIELD, 1] }) do
        add('a')
        session[:visits] = session[:visits].to_i + 1
        cookies[:visited] = 'yes'
        redirect_to '/thanks', notice: 'Saved.'
      end
    end
    assert_equal([[302, true], [302, false]], responses.map do |response|
      [response.status, response.headers.key?('Set-Cookie')]
    end)
    thanks = visit(:get) { render plain: "#{notice} #{session[:visits]} #{cookies[:visited]}" }
    assert_equal ['Saved. 1 yes', %w[a]], [thanks.body, items]
  end

  def test_a_second_click_changes_the_session_if_the_first_response_is_lost
    form = { idempotency_key: new_key }
    2.times do
      @browser.reset!
      visit(:post, params: form) { redirect_to '/cart' if (session[:cart] = 'A-1') }
    end
    assert_equal 'A-1', visit(:get) { render plain: session[:cart] }.body
  end

  def test_a_503_after_a_conflict_has_no_session_flash_or_cookie_of_the_handler
    visit(:get) { session[:visits] = flash[:alert] = 1 }
    visit(:post, params: { idempotency_key: new_key }) do
      session[:visits] += 1
      cookies[:visited] = flash[:notice] = 'yes'
      fail_with('serialization_failure')
    end
    thanks = visit(:get) { render json: [notice, session[:visits], cookies[:visited]] }
    assert_equal '[null,1,null]', thanks.body
  end

  def test_a_browser_gets_a_page_if_the_key_of_its_form_belongs_to_another_request
    key = new_key
    order({ idempotency_key: key, sku: 'a' })
    assert_page 422, 'You have already sent this form', order({ idempotency_key: key, sku: 'b' })
    assert_equal 'application/problem+json',
                 order({ sku: 'b' }, 'Idempotency-Key' => key).media_type
  end

  def test_a_browser_gets_a_page_if_its_first_request_is_still_running
    key = new_key
    order({ idempotency_key: new_key }) # creates the principal
    Item.connection.execute("SET lock_timeout = '50ms'")
    OBSERVER.exec(
      "BEGIN; SELECT idempotency_begin(idempotency_key('user', '42'), '#{key}', 'a', sha256(''))"
    )
    assert_page 409, 'Your request is still running', order({ idempotency_key: key })
  ensure
    OBSERVER.exec('ROLLBACK')
    Item.connection_pool.disconnect!
  end

  def test_json_has_no_field
    form = { idempotency_key: new_key }
    2.times { order(form.to_json, 'Content-Type' => 'application/json') }
    assert_equal 2, items.size
  end

  def test_the_vectors_of_scripts
    JSON.parse(File.read(File.join(Server::ROOT, 'tests/vectors/scripts.json')))['requests']
        .each do |vector|
      env = vector['headers'].transform_keys { |name| "HTTP_#{name.upcase.tr('-', '_')}" }
      assert_equal vector['by_script'], Internal::Form.by_script?(env), vector['name']
    end
  end

  def test_a_preview_and_autosaves_do_not_spend_the_key_of_the_final_submit
    key = new_key
    statuses = %w[preview first second].map do |text|
      save(key, text, FETCH) { render json: {} }.status
    end
    statuses << save(key, 'final', TURBO) { redirect_to '/items', status: :see_other }.status
    assert_equal [[200, 200, 200, 303], %w[final first preview second]], [statuses, items]
    assert_equal 422, save(key, 'changed', TURBO) { head :ok }.status
  end

  { turbo: [TURBO, 303, proc { redirect_to '/items', status: :see_other }],
    a_turbo_stream: [TURBO, 200, proc do
      render body: '<turbo-stream></turbo-stream>', content_type: 'text/vnd.turbo-stream.html'
    end],
    htmx: [HTMX, 200, proc { render html: 'Saved' }] }.each do |name, (headers, status, respond)|
    define_method("test_a_double_click_with_#{name}_has_one_effect") do
      key = new_key
      responses = Array.new(2) { save(key, 'a', headers, &respond) }
      assert_equal([[status, nil], [status, 'true']],
                   responses.map { |response| [response.status, response['Idempotent-Replay']] })
      assert_equal %w[a], items
    end
  end

  def test_a_script_cannot_use_the_key_of_a_header_for_another_request
    headers = FETCH.merge('Idempotency-Key' => new_key)
    assert_equal([201, 422], %w[a b].map { |sku| order({ sku: sku }, headers).status })
  end

  private

  # Submits a form with the field. The block responds.
  def save(key, text, headers, &respond)
    visit(:post, params: { idempotency_key: key, text: text }, headers: headers) do
      add(params[:text]) && instance_exec(&respond)
    end
  end

  # Runs the block as an action of a controller, and keeps the cookies.
  def visit(method, **options, &handler)
    @browser.process(method, '/items',
                     env: { 'test.user' => 42, 'test.handler' => handler }, **options)
    @browser.response
  end

  def order(params, headers = {})
    visit(:post, params: params, headers: headers) { add(SecureRandom.hex) }
  end

  def assert_page(status, title, page)
    assert_equal [status, 'text/html', title],
                 [page.status, page.media_type, page.body[%r{<h1>(.*)</h1>}, 1]]
  end
end
