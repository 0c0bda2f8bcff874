# Warnings, and text of users in the log.
require_relative 'test_helper'

class LogTest < RequestTest
  def test_a_redirect_without_a_statement_gets_a_warning
    post { render html: 'Moved', status: 303, location: '/thanks' }
    assert_includes log, 'POST /items ran no statement'
  end

  def test_a_page_without_a_statement_gets_a_warning
    post { render html: 'Thanks' }
    assert_includes log, 'POST /items ran no statement'
  end

  def test_a_statement_of_the_driver_counts_as_a_statement
    post { raw.exec("INSERT INTO items (name) VALUES ('a')") }
    assert_empty log
  end

  def test_a_warning_comes_once_per_route
    %w[a b].each { |id| post("/items/#{id}") }
    assert_equal 1, log.scan('ran no statement').size
  end

  def test_a_warning_comes_once_for_paths_that_differ_in_an_id
    [1, 2, new_key].each { |id| post("/items/#{id}", app: rack_app, user: nil) }
    assert_equal 1, log.scan('has no effect').size
  end

  def test_warnings_take_bounded_memory
    app = rack_app
    ('aaa'..'czz').each { |name| post("/#{name}", app: app, user: nil) }
    assert_operator Internal::Log::WARNED.size, :<=, 1000
  end

  def test_a_path_cannot_begin_a_line
    post(app: rack_app, user: nil, env: { 'PATH_INFO' => "/a\nb\r%s\xFF".b })
    assert_equal 1, log.lines.size
    assert_includes log, 'POST /a\nb\r%s'
  end

  def test_the_text_of_an_error_cannot_begin_a_line
    post { add('a') { raise "a\nb" } }
    assert_includes log, 'RuntimeError: a\nb'
  end

  def test_an_empty_response_without_a_statement_gets_a_warning
    post { head :ok }
    assert_includes log, 'POST /items ran no statement in its transaction.'
  end

  def test_an_error_response_that_undoes_a_commit_gets_a_warning
    post { add('a') && head(:unauthorized) }
    assert_match(%r{POST /items .* rolled back a write .* atomic: false.* another connection}, log)
  end

  def test_a_limit_of_one_transaction_names_own_commits
    post { sql('COMMIT') }
    assert_match(/controls a transaction with SQL.* atomic: false/, log)
  end

  def test_an_error_response_that_undoes_no_commit_gets_no_warning
    post do
      Item.transaction { add('a') && raise(ActiveRecord::Rollback) }
      Item.count && head(:conflict)
    end
    assert_empty log
  end

  def test_a_refused_redirect_names_own_commits
    post { add('a') && redirect_to('/items', status: 307) }
    assert_match(/committed nothing.* atomic: false/, log)
  end

  def test_a_key_of_the_wrong_format_names_the_option_once
    2.times { post(key: 'order-1', app: routes_with(key_format: :uuidv7)) }
    assert_equal 1, log.scan('key_format: :text').size
  end

  def test_a_key_that_no_format_accepts_does_not_name_the_option
    response = post(key: 'a' * 256, app: routes_with(key_format: 'text'))
    assert_equal [400, ''], [response.status, log]
  end

  def test_a_key_without_a_user_gets_a_warning
    post(user: nil) { add('a') }
    assert_includes log, 'POST /items got an Idempotency-Key, which has no effect'
  end
end
