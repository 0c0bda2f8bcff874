# A key whose user the application finds only after the gem has asked for it.
require_relative 'test_helper'

class LateUsersTest < RequestTest
  SIGN_IN = proc { request.env['test.user'] = 42 }

  class EarlyController < ItemsController
    idempotent principal: -> { request.env['test.principal'].call(request.env) }, atomic: false
  end

  class RepairedController < EarlyController
    before_action(&SIGN_IN)
    class_eval(Internal::MissingUser::MOVE_LINE[/idempotent principal.*}/])

    private

    def current_user = Item.new(id: request.env['test.user'])
  end

  def setup
    super
    @questions = 0
    @principal = lambda do |env|
      @questions += 1
      env['test.user']
    end
  end

  { middleware: 'replace the middleware', line: 'repeat this line' }.each do |place, remedy|
    define_method("test_the_#{place}_names_a_late_user_once_and_claims_nothing") do
      2.times { send_to(place, &SIGN_IN) }
      assert_equal [1, []], [log.lines.size, stored_keys]
      assert_match(%r{\APOST /items .*only after.*#{remedy}.*idempotent principal.*login.*exclude},
                   log)
    end

    define_method("test_the_#{place}_asks_again_until_it_has_found_a_user_on_the_route") do
      [nil, nil, SIGN_IN, SIGN_IN].each { |handler| send_to(place, &handler) }
      assert_equal 7, @questions
      assert_match(/\A.*no effect.*guest.*\n.*only after.*\n\z/, log)
    end

    define_method("test_the_#{place}_finds_a_late_user_after_an_early_one") do
      send_to(place, user: 42) { add('a') }
      send_to(place, &SIGN_IN)
      assert_includes log, 'only after'
    end

    define_method("test_the_#{place}_does_not_ask_again_after_an_error_or_without_a_key") do
      send_to(place) { instance_exec(&SIGN_IN) && head(:conflict) }
      send_to(place, key: nil, &SIGN_IN)
      assert_equal [1, ''], [@questions, log]
    end

    { raises: -> { raise IOError }, throws: -> { throw :warden } }.each do |name, accident|
      define_method("test_the_#{place}_keeps_the_response_if_principal_#{name}_the_second_time") do
        @principal = ->(env) { accident.call if env['test.user'] }
        assert_equal 201, send_to(place, &SIGN_IN).status
        refute_includes log, 'only after'
      end
    end
  end

  def test_the_line_in_the_log_protects_the_route
    key = new_key
    replays = Array.new(2) do
      post(app: RepairedController.action(:create), key: key,
           user: nil) { add('a') }['Idempotent-Replay']
    end
    assert_equal [[nil, 'true'], ''], [replays, log]
  end

  def test_the_middleware_is_silent_if_a_controller_has_claimed_the_key
    post(app: PgIdempotency.new(RepairedController.action(:create),
                                principal: @principal, atomic: false), user: nil) do
      add('a')
    end
    assert_equal [1, ''], [stored_keys.size, log]
  end

  private

  def send_to(place, user: nil, **request, &handler)
    app = if place == :line
            EarlyController.action(:create)
          else
            routes_with(principal: @principal, atomic: false)
          end
    post(app: app, user: user, env: { 'test.principal' => @principal }, **request, &handler)
  end
end
