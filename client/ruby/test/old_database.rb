# The gem on the databases of released versions. all.rb leaves this file out, because their schemas
# come from the git history, which a source archive lacks.
require_relative 'test_helper'

class OldDatabaseTest < RequestTest
  REMEDY = 'rails generate pg_idempotency:install'.freeze

  class OldRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  def teardown
    OldRecord.remove_connection
    super
  end

  def test_a_database_of_1_3_works_until_it_has_a_deferrable_constraint_and_again_after_its_update
    connect_to_version('1.3')
    assert_equal 201, respond { execute('SELECT 2') }.status

    execute('CREATE TABLE seats (number integer UNIQUE INITIALLY DEFERRED)')
    error = assert_raises(RuntimeError) { respond { flunk 'the handler ran' } }
    assert_includes error.message, REMEDY

    PgIdempotency.install(OldRecord.connection)
    response = respond do
      assert_raises(ActiveRecord::RecordNotUnique) { execute('INSERT INTO seats VALUES (1), (1)') }
    end
    assert_equal 201, response.status
  end

  def test_a_database_of_version_1_4_serves_requests_unless_they_have_a_key_format
    connect_to_version('1.4')
    assert_equal 201, post(app: rack_app(connection_class: OldRecord)).status
    [true, false].each do |atomic|
      app = rack_app(connection_class: OldRecord, key_format: :text, atomic: atomic)
      assert_includes assert_raises(RuntimeError) { post(app: app) }.message, REMEDY
    end
  end

  def test_a_database_of_version_1_6_stores_the_whole_response_of_own_commits
    connect_to_version('1.6')
    execute('CREATE TABLE seats (number integer)')
    handler = lambda do |_env|
      execute('INSERT INTO seats VALUES (1)') && [201, { 'location' => '/seats/1' }, ['one']]
    end
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, connection_class: OldRecord,
                                     atomic: false)
    key = new_key
    replay = Array.new(2) { post(app: app, key: key) }.last
    assert_equal ['true', '/seats/1', 'one', ''],
                 [replay['Idempotent-Replay'], replay['Location'], replay.body, log]
  end

  private

  def execute(text) = OldRecord.connection.execute(text)

  def connect_to_version(version)
    name = "version_#{version.tr('.', '_')}"
    schema = "tests/released/#{version}/client/node/schema.sql"
    Server.create_database(name, migrate: false)
    Server.run('psql', '--no-psqlrc', '--set=ON_ERROR_STOP=1', "--file=#{schema}", name)
    OldRecord.establish_connection("postgresql:///#{name}")
  end

  def respond
    handler = ->(_env) { yield && [201, {}, ['{}']] }
    post(app: PgIdempotency.new(handler, principal: ->(_env) { 42 }, connection_class: OldRecord))
  end
end
