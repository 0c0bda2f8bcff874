# A rollback does not reach the records that a handler has got from earlier middleware.
require_relative 'test_helper'

class EarlierRecordsTest < RequestTest
  class Warden
    def user = (@users ||= { user: Item.find_by!(name: 'user') })[:user]
  end

  class Current < ActiveSupport::CurrentAttributes
    attribute :user
  end

  class Part < ActiveRecord::Base
    self.table_name = 'items'
    has_one :same, class_name: 'Item', foreign_key: :id
  end

  def setup
    super
    Item.create!(name: 'user')
  end

  def teardown
    Current.reset
    super
  end

  def test_a_handler_that_has_changed_the_user_does_not_run_again
    key = new_key
    assert_outcome 503, %w[user],
                   with_conflict(key: key) { |user| user.update!(name: "#{user.name}+") }
    assert_outcome 201, %w[user+], post(key: key, env: signed_in) {
      request.env['warden'].user.then { |user| user.update!(name: "#{user.name}+") }
    }
  end

  def test_a_handler_that_has_only_read_the_user_runs_again
    assert_outcome(201, %w[USER user],
                   with_conflict { |user| Item.create!(name: user.name.upcase) })
  end

  def test_a_change_in_place_counts
    assert_outcome(503, %w[user], with_conflict { |user| user.name << '+' })
  end

  def test_a_record_of_current_counts
    Current.user = Item.first
    assert_outcome(503, %w[user],
                   with_conflict { Current.user.update!(name: "#{Current.user.name}+") })
  end

  def test_an_association_that_the_handler_has_loaded_counts
    part = Part.first
    assert_outcome 503, %w[user], with_conflict(env: { 'shop.part' => part }) {
      part.same.update!(name: "#{part.same.name}+")
    }
  end

  def test_a_step_that_has_changed_a_record_of_its_controller_does_not_run_again
    runs = 0
    response = post('/payments') do
      @item = Item.first
      step('rename') do
        @item.update!(name: "#{@item.name}+") &&
          ((runs += 1) > 1 || fail_with('serialization_failure'))
      end
    end
    assert_outcome 503, %w[user], response
  end

  private

  def signed_in = { 'warden' => Warden.new.tap(&:user) }

  # Without the rest of Rails, which would reset Current.
  def with_conflict(key: new_key, env: {})
    post(key: key, app: routes_with, env: signed_in.merge(env)) do
      yield request.env['warden'].user
      fail_with('serialization_failure') if first_attempt?
    end
  end
end
