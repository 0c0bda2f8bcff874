# The callbacks that are declared before `idempotent`, which run for each request.
require_relative 'test_helper'

class EarlierCallbacksTest < RequestTest
  class Unavailable < StandardError; end

  class OrdersController < ItemsController
    rescue_from(Unavailable) { head :service_unavailable }
    around_action { |_controller, action| instance_exec(action, &request.env['test.around']) }
    after_action { headers['X-Audit'] = SecureRandom.hex }
    idempotent principal: -> { 42 }, atomic: false, routes: { '/atomic' => { atomic: true } }

    # Many controllers have an action of this name, which hides the method of Rails.
    def status = Item.create!(name: 'another action')
  end

  ROUTES = ActionDispatch::Routing::RouteSet.new
  ROUTES.draw { post ':guarantee', to: 'earlier_callbacks_test/orders#create' }
  TRANSACTION = proc { |action| Item.transaction { action.call } }
  TOKEN = proc { |action| (headers['X-Token'] = "token-#{SecureRandom.hex}") && action.call }

  def setup
    super
    @key = new_key
  end

  %w[own atomic].each do |guarantee|
    define_method(
      "test_an_error_that_rescue_from_handles_rolls_their_transaction_back_#{guarantee}"
    ) do
      around = proc { |action| Item.transaction { add('a') && action.call } }
      assert_outcome 409, [],
                     order(guarantee, around) { add('b') && raise(ItemsController::SoldOut) }
      assert_outcome 201, %w[b], order(guarantee, TRANSACTION) { add('b') }
    end

    {
      respond_to: proc { render plain: 'gone', status: :gone },
      swallow: proc {},
      replace: proc { raise IOError, 'planned' },
      replace_with_a_known: proc { raise Unavailable },
      hand_on: proc { |error| rescue_with_handler(error) }
    }.each do |verb, reaction|
      define_method("test_the_stored_response_leaves_if_they_#{verb}_error_#{guarantee}") do
        first, retried = Array.new(2) do
          order(guarantee, rescuing(&reaction)) { raise ItemsController::SoldOut }
        end
        assert_equal [409, 409, first.body, 'true'],
                     [first.status, retried.status, retried.body, retried['Idempotent-Replay']]
        assert_equal verb != :hand_on, log.include?('callback above the line idempotent'), log
      end
    end

    define_method("test_they_can_respond_to_an_error_that_is_not_stored_#{guarantee}") do
      around = rescuing { render plain: 'gone', status: :gone }
      [Unavailable, IOError].each do |error|
        assert_equal 'gone', order(guarantee, around) { raise error }.body
      end
    end

    define_method("test_their_header_from_the_body_fits_the_replay_#{guarantee}") do
      around = proc { |action| action.call.then { headers['X-Signature'] = response.body.reverse } }
      2.times do
        response = order(guarantee, around) { render json: { name: add('a').name, id: 1 } }
        assert_equal [2, response.body.reverse],
                     [JSON.parse(response.body).size, response['X-Signature']]
      end
    end

    define_method("test_the_response_of_rescue_from_is_stored_#{guarantee}") do
      responses = Array.new(2) do
        order(guarantee, TOKEN) { add('a') && raise(ItemsController::SoldOut) }
      end
      assert_equal([[409, nil], [409, 'true']],
                   responses.map { |one| [one.status, one['Idempotent-Replay']] })
      assert_match(/token/, responses.first['X-Token'])
    end

    define_method("test_their_headers_belong_to_each_request_#{guarantee}") do
      first, retried = Array.new(2) do
        order(guarantee, TOKEN) { headers['X-Order'] = add('a').name }
      end
      assert_equal ['true', 'a', 2], [retried['Idempotent-Replay'], retried['X-Order'],
                                      tokens_of(first, retried).size]
      refute_match(/token|audit/i, stored_responses)
    end

    define_method("test_a_header_of_theirs_that_the_action_changes_is_stored_#{guarantee}") do
      assert_equal %w[mine], tokens_of(
        *Array.new(2) { order(guarantee, TOKEN) { headers['X-Token'] = 'mine' } }
      )
    end

    define_method("test_their_type_and_cache_control_stay_#{guarantee}") do
      expected = { 'Content-Type' => 'application/vnd.api+json', 'Cache-Control' => 'no-cache' }
      around = proc { |action| headers.merge!(expected) && action.call }
      2.times do
        response = order(guarantee, around) { self.response_body = '{"data":null}' }
        assert_equal(expected, expected.to_h { |name, _value| [name, response[name]] })
      end
    end
  end

  def test_a_request_without_a_key_runs_no_action_that_is_named_status
    @key = nil
    assert_outcome 201, %w[a], order('own', TOKEN) { add('a') }
  end

  def test_a_controller_that_the_action_calls_does_not_hide_the_headers_of_the_action
    responses = Array.new(2) do
      order('own', TOKEN) do
        OrdersController.action(:create).call(request.env.except('test.handler'))
        headers['X-Order'] = add('a').name
      end
    end
    assert_equal(%w[a a], responses.map { |response| response['X-Order'] })
  end

  def test_their_headers_come_with_a_file
    responses = Array.new(2) { order('own', TOKEN) { add('a') && send_file(__FILE__) } }
    assert_equal [[File.binread(__FILE__)], 2],
                 [responses.map(&:body).uniq, tokens_of(*responses).size]
  end

  def test_they_can_read_a_file_or_a_stream_that_the_client_then_gets
    seen = []
    around = proc { |action| action.call.then { seen << response.body } }
    file = order('own', around) { send_file(__FILE__) }
    @key = new_key
    stream = order('own', around) { self.response_body = %w[one two].each }
    assert_equal [[File.binread(__FILE__), 'onetwo']] * 2, [seen, [file.body, stream.body]]
  end

  private

  def rescuing(&reaction)
    proc do |action|
      action.call
    rescue StandardError => e
      instance_exec(e, &reaction)
    end
  end

  def tokens_of(*responses) = responses.filter_map { |response| response['X-Token'] }.uniq
  def stored_responses = observe('SELECT response_body FROM idempotency_keys').join

  def order(guarantee, around, &handler)
    post("/#{guarantee}", key: @key, app: ROUTES, env: { 'test.around' => around }, &handler)
  end
end
