# The option guest.
require_relative 'test_helper'

class GuestsTest < RequestTest
  def test_a_guest_gets_a_replay_and_another_one_does_not
    key = new_key
    assert_equal([false, true, false], %w[first first second].map { |cart| replay?(key, cart: cart) })
  end

  def test_a_guest_cannot_pose_as_a_user
    key = new_key
    assert_equal [false, false], [replay?(key, user: 42), replay?(key, cart: '42')]
  end

  def test_a_user_keeps_its_keys_with_another_cart
    key = new_key
    assert_equal([false, true], %w[first second].map { |cart| replay?(key, user: 42, cart: cart) })
  end

  def test_visitors_without_an_id_share_nothing
    [nil, false, ''].each { |cart| replay?(new_key, cart: cart) }
    assert_empty stored_keys
  end

  def test_guests_share_one_principal
    %w[first second].each { |cart| replay?(new_key, cart: cart) }
    assert_equal %w[t t], observe("SELECT principal_id = idempotency_key('guests') FROM idempotency_keys")
  end

  def test_the_id_of_a_guest_reaches_neither_the_server_nor_the_table
    cookie = 'secret-session-cookie'
    server_log = logging_statements { replay?(new_key, cart: cookie) }
    assert_includes server_log, 'idempotency_open($1'
    rows = observe('SELECT k::text FROM idempotency_keys AS k UNION ALL SELECT p::text FROM principals AS p')
    [server_log, *rows].product([cookie, cookie.unpack1('H*')]) { |text, id| refute_includes text, id }
  end

  private

  def replay?(key, user: nil, cart: nil)
    response = post(key: key, user: user, app: rack_app(guest: ->(_env) { cart }))
    assert_equal 201, response.status
    response.headers.key?('Idempotent-Replay')
  end
end
