# A role that has no access to the keys. The conformance rules take it from a running process.
require_relative 'support/own_commits'

class GrantsTest < OwnCommitsCase
  ROLE = '"New Service"'.freeze
  GRANT = "SELECT idempotency.idempotency_grant('#{ROLE}');".freeze
  ADVICE = "Run as an administrator: #{GRANT}".freeze

  Server.create_database('grants', migrate: false)
  ActiveRecord::Base.establish_connection('postgresql:///grants')
  PgIdempotency.install(ActiveRecord::Base.connection)
  # In a closed schema, a missing grant could be mistaken for a missing installation.
  ActiveRecord::Base.connection.execute('REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC')
  ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
  OBSERVER.exec("CREATE ROLE #{ROLE} LOGIN")
  ADMINISTRATOR = PG.connect(dbname: 'grants')

  def teardown
    super
    revoke
  end

  { one_transaction: true, own_commits: false }.each do |mode, atomic|
    define_method("test_a_first_request_names_the_grant_and_needs_no_restart_with_#{mode}") do
      events = []
      app = routes_with(atomic: atomic, on_event: events.method(:push))
      as_service do
        2.times { assert_raises(PG::InsufficientPrivilege) { post(app: app) } }
        assert_equal([[:failed, 500]] * 2, events.map { |event| [event.kind, event.status] })
        line = /#{ROLE} may not .*denied for schema idempotency.*#{Regexp.escape(ADVICE)}/
        assert_equal 2, log.scan(line).size
        grant
        assert_equal 201, post(app: app).status
      end
    end

    define_method("test_a_privilege_that_the_handler_lacks_is_not_blamed_on_us_with_#{mode}") do
      grant
      as_service do
        assert_raises(ActiveRecord::StatementInvalid) do
          post(app: routes_with(atomic: atomic)) { sql('TABLE pg_authid') }
        end
      end
      refute_includes log, 'idempotency_grant'
    end

    define_method("test_a_grant_that_is_missing_at_the_close_is_named_with_#{mode}") do
      grant
      test = self
      as_service do
        post(atomic ? '/items' : '/own') { test.revoke && sql('TABLE pg_class') }
      end
      assert_includes log, ADVICE
    end
  end

  def test_a_grant_that_is_missing_at_a_step_is_named
    grant
    test = self
    response = as_service do
      post('/payments') { step('first') { 1 } && test.revoke && step('second') { 2 } }
    end
    assert_equal [500, 1], [response.status, log.scan(ADVICE).size]
  end

  def revoke = ADMINISTRATOR.exec("DROP OWNED BY #{ROLE}")

  private

  def grant = ADMINISTRATOR.exec(GRANT)
  def as_service(&block) = with_database(database: 'grants', username: ROLE.delete('"'), &block)
end
