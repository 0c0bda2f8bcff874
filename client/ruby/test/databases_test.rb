# Databases that the gem cannot use.
require_relative 'test_helper'

class DatabasesTest < RequestTest
  class OtherRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  # Stands for a model, its pool and its connection, because the tests have no other driver.
  module Sqlite
    def self.connection_pool = self
    def self.with_connection = yield(self)
    def self.adapter_name = 'SQLite'
    def self.raw_connection = Object.new
  end

  def test_an_empty_database_says_what_to_type
    connect_to_new_database('empty')
    assert_match(%r{migrations/migrate up.*psql -f \S+/schema\.sql}, error_of(OtherRecord))
  end

  def test_an_old_database_says_what_to_type
    connect_to_new_database('old')
    OtherRecord.connection.execute("CREATE EXTENSION pg_idempotency VERSION '1.0'")
    assert_includes error_of(OtherRecord), 'migrations/migrate up'
  end

  def test_another_driver_is_refused_by_name
    assert_match(/needs PostgreSQL.*SQLite.*connection_class/, error_of(Sqlite))
  end

  private

  def connect_to_new_database(name)
    Server.create_database(name, migrate: false)
    OtherRecord.establish_connection("postgresql:///#{name}")
  end

  def error_of(model)
    handler = ->(_env) { flunk 'the handler ran' }
    app = PgIdempotency.new(handler, principal: ->(_env) { 42 }, connection_class: model.name)
    assert_raises(RuntimeError) { post(app: app) }.message
  end
end
