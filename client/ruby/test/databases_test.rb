# Databases that the gem cannot use.
require_relative 'test_helper'

class DatabasesTest < RequestTest
  class OtherRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  # Disguises a connection, because the tests have no other driver.
  module Sqlite
    def adapter_name = 'SQLite'
    def raw_connection = Object.new
  end

  def test_an_empty_database_says_what_to_type
    connect_to_new_database('empty')
    assert_match(/rails generate pg_idempotency:install.*rails db:migrate/, error_of(OtherRecord))
  end

  def test_another_driver_is_refused_by_name
    OtherRecord.establish_connection('postgresql:///shop')
    OtherRecord.connection.extend(Sqlite)
    assert_match(/needs PostgreSQL.*SQLite.*connection_class/, error_of(OtherRecord))
  end

  def test_the_functions_in_a_schema_of_their_own_are_found
    connect_to_new_database('apart')
    Server.run('migrations/migrate', '--schema', 'idempotency', 'portable', 'dbname=apart')
    app = rack_app(connection_class: OtherRecord.name)
    key = new_key
    assert_equal([nil, 'true'], Array.new(2) { post(app: app, key: key)['Idempotent-Replay'] })
  end

  %w[up portable].each do |installation|
    define_method("test_a_handler_can_check_all_constraints_after_migrate_#{installation}") do
      connect_to_new_database("checked_#{installation}")
      Server.run('migrations/migrate', installation, "dbname=checked_#{installation}")
      assert_equal [201, ''], check_all_after('SELECT 1')
      OtherRecord.connection.execute(
        'CREATE TABLE "Seats" (number integer UNIQUE INITIALLY DEFERRED)'
      )
      assert_equal [201, ''], check_all_after('INSERT INTO "Seats" VALUES (1)')
      assert_equal [201, 'taken'], check_all_after('INSERT INTO "Seats" VALUES (1)')
    end
  end

  def test_a_database_that_is_away_is_unavailable
    OtherRecord.establish_connection(adapter: 'postgresql', host: __dir__, database: 'away')
    assert_equal 503, post(app: rack_app(connection_class: OtherRecord.name)).status
  end

  private

  def connect_to_new_database(name)
    Server.create_database(name, migrate: false)
    OtherRecord.establish_connection("postgresql:///#{name}")
  end

  # Returns the status, and a body that says whether the check has found a duplicate.
  def check_all_after(statement)
    handler = lambda do |_env|
      found = ''
      OtherRecord.transaction do
        OtherRecord.connection.execute(statement)
        OtherRecord.connection.execute('SET CONSTRAINTS ALL IMMEDIATE')
      rescue ActiveRecord::RecordNotUnique
        found = 'taken'
        raise ActiveRecord::Rollback
      end
      OtherRecord.connection.execute('SET CONSTRAINTS ALL DEFERRED')
      [201, {}, [found]]
    end
    response = post(app: PgIdempotency.new(
      handler, principal: ->(_env) { 42 }, atomic: true, connection_class: OtherRecord.name
    ))
    [response.status, response.body]
  end

  def error_of(model)
    handler = ->(_env) { flunk 'the handler ran' }
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, atomic: true,
                                     connection_class: model.name)
    assert_raises(RuntimeError) { post(app: app) }.message
  end
end
