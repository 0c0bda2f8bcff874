# The lines that the README and the generator show, with the authentication that each is meant for.
require_relative 'test_helper'
require 'generators/pg_idempotency/install_generator'

class AuthenticationTest < RequestTest
  GENERATED = PgIdempotency::InstallGenerator::NEXT_STEP

  class Current < ActiveSupport::CurrentAttributes
    attribute :user
  end

  # With the authentication of Rails 8, a controller that allows visitors has no current_user, and
  # Current.user is nil until somebody asks whether the request is authenticated.
  class PublicController < ItemsController
    private

    def authenticated? = Current.user ||= request.env['test.user']
  end

  class DeviseController < ItemsController
    private

    def current_user = request.env['test.user']
  end

  { the_readme_for_rails: [PublicController, Manual.example('rails-controllers')],
    the_readme_for_devise: [DeviseController, Manual.example('rails-devise')],
    the_generator_for_rails: [PublicController, GENERATED[/idempotent .*authenticated(?:.+\n)+/]],
    the_generator_for_devise: [DeviseController, GENERATED[/idempotent .*current_user(?:.+\n)+/]] }
    .each do |name, (parent, line)|
    define_method("test_the_line_of_#{name}_protects_users_and_lets_visitors_in") do
      controller = Class.new(parent)
      controller.const_set(:Current, Current)
      controller.class_eval(line)
      assert_equal [[201, nil], [201, 'true']], send_twice(controller, Item.new(id: 7))
      assert_equal [[201, nil], [201, nil]], send_twice(controller, nil)
    end
  end

  private

  def send_twice(controller, user)
    key = new_key
    Array.new(2) do
      response = post(app: controller.action(:create), key: key, user: user)
      [response.status, response['Idempotent-Replay']]
    ensure
      Current.reset
    end
  end
end
