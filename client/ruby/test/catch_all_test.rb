# The log names the page behind a route whose pattern has no fixed segment, as that of a CMS.
require_relative 'test_helper'

class CatchAllTest < RequestTest
  ROUTES = ActionDispatch::Routing::RouteSet.new
  ROUTES.draw do
    scope controller: 'items', action: 'create' do
      post 'orders/:name'
      post ':page'
      post '*path'
    end
  end

  def test_each_page_is_named_once
    2.times { %w[/contact-us /about/jobs /about/press].each { |path| visit(path) } }
    assert_equal [['POST /:page', '/contact-us'], ['POST /**', '/about/jobs'],
                  ['POST /**', '/about/press']],
                 log.scan(/^(POST \S+) got an .* The path was (\S+)\. /)
  end

  def test_ids_and_tokens_stay_out_of_the_log
    ['7', SecureRandom.uuid, 'deadbeefdeadbeef', 'Xy_kQz-PmwRt', 'k3j9x2', 'qwhzkxjvbnmplrtsdfgh',
     'ada@example.org', 'eyJh.eyJz.abc', 'a%0Ab'].each { |token| visit("/reset/#{token}/confirm") }
    assert_equal [['/reset/*/confirm']], log.scan(/The path was (\S+)\. /)
  end

  def test_a_prefix_of_the_application_is_no_fixed_segment
    visit('/about/jobs', 'SCRIPT_NAME' => '/shop', ROUTES.env_key => '/shop')
    assert_match(%r{\APOST /shop/\*\* .* The path was /shop/about/jobs\. }, log)
  end

  def test_a_route_with_a_fixed_segment_gets_no_path
    %w[first second].each { |name| visit("/orders/#{name}") }
    assert_match(%r{\APOST /orders/:name .* option guest\.\n\z}, log)
  end

  def test_endless_pages_get_a_limited_number_of_lines
    ('aa'..'zz').first(300).each { |page| visit("/pages/#{page}") }
    limit = Internal::Log::PAGES_MAX
    assert_equal [limit, limit + 1], [Internal::Log::WARNED_PAGES.size, log.lines.size]
  end

  private

  def visit(path, env = {})
    app = PgIdempotency.new(ROUTES, principal: ->(_env) {}, atomic: false)
    post(path, app: app, env: { 'action_dispatch.routes' => ROUTES }.merge(env))
  end
end
