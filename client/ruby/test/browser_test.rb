# Forms as a person sees them: pages, cookies, the session and the flash.
require_relative 'test_helper'
require 'action_dispatch/testing/integration'

class BrowserTest < RequestTest
  FIELD = /<input type="hidden" name="idempotency_key" value="(\h{8}-\h{4}-7\h{3}-[89ab]\h{3}-\h{12})">/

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
        fail_with('serialization_failure') if first_attempt?
        redirect_to '/thanks', notice: 'Saved.'
      end
    end
    assert_equal([[302, true], [302, false]], responses.map { |response| [response.status, response.headers.key?('Set-Cookie')] })
    thanks = visit(:get) { render plain: "#{notice} #{session[:visits]} #{cookies[:visited]}" }
    assert_equal ['Saved. 1 yes', %w[a]], [thanks.body, items]
  end

  def test_a_browser_gets_a_page_if_the_key_of_its_form_belongs_to_another_request
    key = new_key
    order({ idempotency_key: key, sku: 'a' })
    assert_page 422, 'You have already sent this form', order({ idempotency_key: key, sku: 'b' })
    assert_equal 'application/problem+json', order({ sku: 'b' }, 'Idempotency-Key' => key).media_type
  end

  def test_a_browser_gets_a_page_if_its_first_request_is_still_running
    key = new_key
    order({ idempotency_key: new_key }) # creates the principal
    Item.connection.execute("SET lock_timeout = '50ms'")
    OBSERVER.exec("BEGIN; SELECT idempotency_begin(idempotency_key('user', '42'), '#{key}', 'a', sha256(''))")
    assert_page 409, 'Your request is still running', order({ idempotency_key: key })
  ensure
    OBSERVER.exec('ROLLBACK')
    Item.connection_pool.disconnect!
  end

  def test_the_field_counts_more_than_the_header_and_json_has_no_field
    form = { idempotency_key: new_key }
    2.times { order(form, 'Idempotency-Key' => new_key) }
    assert_equal 1, items.size
    2.times { order(form.to_json, 'Content-Type' => 'application/json') }
    assert_equal 3, items.size
  end

  private

  # Runs the block as an action of a controller, and keeps the cookies.
  def visit(method, **options, &handler)
    @browser.process(method, '/items', env: { 'test.user' => 42, 'test.handler' => handler }, **options)
    @browser.response
  end

  def order(params, headers = {}) = visit(:post, params: params, headers: headers) { add(SecureRandom.hex) }

  def assert_page(status, title, page)
    assert_equal [status, 'text/html', title], [page.status, page.media_type, page.body[%r{<h1>(.*)</h1>}, 1]]
  end
end
