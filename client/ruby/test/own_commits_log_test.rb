# The warnings of own commits. The conformance rules have the cases that all libraries share.
require_relative 'support/own_commits'

class OwnCommitsLogTest < OwnCommitsCase
  INSERT = "INSERT INTO items (name) VALUES ('a')".freeze
  DEADLOCK = 'SELECT deadlock()'.freeze

  OBSERVER.exec(
    "CREATE FUNCTION deadlock() RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE deadlock_detected; " \
    "END'"
  )

  class OwnController < ItemsController
    idempotent principal: -> { 42 }, atomic: false
  end

  class Job < ActiveJob::Base
    def perform = nil
  end

  { middleware: Shop, line: OwnController.action(:create) }.each do |place, app|
    define_method("test_the_#{place}_names_a_success_without_a_write_once") do
      2.times { own(app: app, key: new_key) { Item.count } }
      assert_match(%r{\APOST /own succeeded without a write.*mark_effect.*only reads.*\n\z}, log)
    end

    { before: [DEADLOCK, INSERT], after: [INSERT, DEADLOCK] }.each do |order, statements|
      define_method(
        "test_the_#{place}_names_a_response_that_keeps_a_temporary_error_from_#{order}_the_mark"
      ) do
        own(app: app) { statements.each { |text| ignoring { sql(text) } } && head(:conflict) }
        assert_match(%r{\APOST /own .*temporary database error.*bookkeeping_tables.*5xx.*\n\z}, log)
      end
    end

    define_method("test_the_#{place}_names_the_remedies_for_an_unknown_outcome_once") do
      3.times { own(app: app) { add('a') && head(:bad_gateway) } }
      assert_match(
        %r{\APOST /own: .*unknown outcome.*\nPOST /own .*outcome_unknown.*rate limiter.*bookkeeping_tables.*temporary_statuses.*atomic.*\n\z}, # rubocop:disable Layout/LineLength
        log
      )
    end
  end

  { a_write: proc { sql(INSERT) },
    the_mark_of_the_readme: proc { instance_eval(Manual.example('rails-mark-effect')) },
    a_hook: proc { request.idempotency.on_commit { nil } },
    a_job: proc { Job.perform_later },
    an_error: proc { head :conflict },
    a_form: proc { render html: '<form></form>'.html_safe },
    a_form_for_turbo: proc do
      render plain: '<form></form>', content_type: 'text/vnd.turbo-stream.html'
    end,
    a_final_error_of_the_database: proc do
      sql(INSERT) && (ignoring { sql(INSERT) } || head(:conflict))
    end,
    a_temporary_error_that_is_not_stored: proc { ignoring { sql(DEADLOCK) } || head(:conflict) },
    a_success_after_a_temporary_error: proc do
      sql(INSERT) && ignoring { sql(DEADLOCK) }
    end }.each do |name, handler|
    define_method("test_#{name}_gets_no_warning") do
      own(&handler)
      assert_empty log
    end
  end

  def test_in_the_transaction_of_a_test_only_a_success_without_a_write_is_named
    logs = [proc { sql(INSERT) }, proc { Item.count }].map do |handler|
      Item.transaction(joinable: false) { own(key: new_key, &handler) }
      log.dup
    end
    assert_equal([false, true], logs.map { |text| text.include?('without a write') })
  end

  def test_the_temporary_errors_are_those_of_the_server
    pattern = Internal::OwnCommits::Attempt::TEMPORARY.source[/\(.*\)/]
    source = File.read(File.join(Server::ROOT, 'sql/requests/end_attempt.sql'))
    assert_includes source, %("^#{pattern}$")
  end
end
