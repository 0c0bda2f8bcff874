# Deferred constraints are checked where the handler commits, in both installations.
require_relative 'test_helper'

class DeferredTest < RequestTest
  class OtherRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  SEATS = 'CREATE TABLE seats (number integer UNIQUE INITIALLY DEFERRED)'.freeze
  TWICE = 'INSERT INTO seats VALUES (1), (1)'.freeze
  REPAIR = 'DELETE FROM seats'.freeze

  def self.database(installation)
    (@databases ||= {})[installation] ||= "deferred_#{installation}".tap do |name|
      Server.create_database(name, migrate: false)
      Server.run('migrations/migrate', '--schema', 'idempotency', installation, "dbname=#{name}")
    end
  end

  # Each unit of a handler is a statement, or a list of them in a transaction.
  def self.in_both(name, &test)
    %w[up portable].each do |installation|
      define_method("test_#{name}_after_migrate_#{installation}") do
        OtherRecord.establish_connection("postgresql:///#{self.class.database(installation)}")
        instance_exec(&test)
      ensure
        execute('DROP TABLE IF EXISTS seats, desks')
      end
    end
  end

  def teardown
    OtherRecord.remove_connection
    super
  end

  in_both(:a_constraint_that_is_created_just_before_the_request_is_checked) do
    assert_equal %w[ok], outcomes('SELECT 2')
    execute(SEATS)
    assert_equal %w[23505 23505 ok ok], outcomes(TWICE, [TWICE], [TWICE, REPAIR], [TWICE, REPAIR])
  end

  in_both(:a_constraint_that_the_handler_creates_is_checked) do
    assert_equal %w[ok 23505 23505], outcomes(SEATS, TWICE, [TWICE])
  end

  in_both(:a_role_that_cannot_use_our_schema_is_checked) do
    execute("#{SEATS}; GRANT ALL ON seats TO pg_monitor")
    role = 'SET LOCAL ROLE pg_monitor'
    assert_equal %w[23505 ok ok 23505], outcomes([role, TWICE], [role, TWICE, REPAIR], role, TWICE)
  end

  in_both(:two_constraints_with_one_name_keep_their_modes) do
    execute(<<~SQL)
      CREATE TABLE desks (id integer PRIMARY KEY, next integer CONSTRAINT link REFERENCES desks DEFERRABLE);
      CREATE TABLE seats (number integer CONSTRAINT link REFERENCES desks INITIALLY DEFERRED)
    SQL
    seat_before_desk = lambda do |id|
      ["INSERT INTO seats VALUES (#{id})", "INSERT INTO desks VALUES (#{id})"]
    end
    assert_equal %w[ok ok 23503], outcomes(seat_before_desk.call(1), seat_before_desk.call(2),
                                           'INSERT INTO seats VALUES (3)')
  end

  in_both(:a_constraint_that_is_initially_immediate_stays_so) do
    execute('CREATE TABLE seats (number integer UNIQUE DEFERRABLE)')
    assert_equal %w[ok 23505], outcomes('INSERT INTO seats VALUES (2)', [TWICE, REPAIR])
  end

  in_both(:set_constraints_ends_with_its_transaction) do
    execute('CREATE TABLE seats (number integer UNIQUE DEFERRABLE)')
    defer = 'SET CONSTRAINTS ALL DEFERRED'
    assert_equal %w[ok 23505 ok 23505],
                 outcomes([defer], [TWICE, REPAIR], [defer, TWICE, REPAIR], [TWICE, REPAIR])
  end

  in_both(:the_check_is_fetched_again_after_it_has_lost_its_privileges) do
    execute(
      "#{SEATS}; GRANT ALL ON seats TO pg_monitor; GRANT USAGE ON SCHEMA idempotency TO PUBLIC"
    )
    unit = ['SET LOCAL ROLE pg_monitor', TWICE]
    assert_equal %w[23505], outcomes(unit)
    execute('REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC')
    assert_equal [%w[42501], %w[23505]], [outcomes(unit), outcomes(unit)]
  end

  private

  def execute(text) = OtherRecord.connection.execute(text)

  def respond(&handler)
    app = ->(_env) { [201, {}, [handler.call]] }
    post(
      app: PgIdempotency.new(app, principal: ->(_env) { 42 }, atomic: true,
                                  connection_class: OtherRecord.name)
    ).body
  end

  # Runs the units in one request. Returns "ok" or the SQLSTATE for each.
  def outcomes(*units) = respond { units.map { |unit| outcome(unit) }.join(' ') }.split

  def outcome(unit)
    if unit.is_a?(Array)
      OtherRecord.transaction { unit.each { |text| execute(text) } }
    else
      execute(unit)
    end
    'ok'
  rescue ActiveRecord::StatementInvalid => e
    Internal::Failure.of(e).sqlstate
  end
end
