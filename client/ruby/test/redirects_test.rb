# Responses with a status of 3xx.
require_relative 'test_helper'

class RedirectsTest < RequestTest
  [300, 304, 307, 308].each do |status|
    define_method("test_status_#{status}_after_a_write_is_an_error") do
      response = post { add('a') && head(status, location: '/thanks') }
      assert_outcome 500, [], response
      assert_match(/items#create .*#{status}.* 303/, log)
    end
  end

  def test_a_redirect_without_a_location_after_a_write_is_an_error
    assert_outcome(500, [], post { add('a') && head(:found) })
  end

  def test_a_write_in_a_query_counts_as_a_write
    response = post do
      sql("WITH new AS (INSERT INTO items (name) VALUES ('a')) SELECT 1")
      redirect_to '/thanks', status: 307
    end
    assert_outcome 500, [], response
  end

  def test_a_temporary_redirect_after_a_read_is_sent_as_it_is
    response = post { Item.count && redirect_to('/thanks', status: 307) }
    assert_equal [307, 'http://example.org/thanks'], [response.status, response.location]
    assert_empty stored_keys
  end

  def test_a_temporary_redirect_without_a_key_keeps_its_write
    assert_outcome 307, %w[a], post(key: nil) { add('a') && redirect_to('/thanks', status: 307) }
  end

  def test_see_other_commits
    assert_outcome(303, %w[a], post { add('a') && redirect_to('/thanks', status: 303) })
  end
end
