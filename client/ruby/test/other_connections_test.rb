# Applications with a second database, or a second pool for the first one.
require_relative 'test_helper'

class OtherConnectionsTest < RequestTest
  Server.create_database('other')

  class OtherRecord < ActiveRecord::Base
    self.abstract_class = true
    establish_connection('postgresql:///other')
    connection.execute('CREATE TABLE notes (name text)')
  end

  class Note < OtherRecord
    self.table_name = 'notes'
  end

  class ItemInOtherPool < ActiveRecord::Base
    self.table_name = 'items'
    establish_connection
  end

  def setup
    super
    OtherRecord.connection.execute('DELETE FROM notes; DELETE FROM idempotency_keys')
  end

  def test_a_write_to_another_database_gets_a_warning
    post { add('a') && Note.create!(name: 'elsewhere') }
    assert_includes log, 'POST /items wrote to another database or in another thread'
  end

  def test_a_write_in_another_thread_gets_a_warning
    post { add('a') && Thread.new { ItemInOtherPool.create!(name: 'in a thread') }.join }
    assert_includes log, 'POST /items wrote to another database or in another thread'
  end

  def test_the_keys_can_be_in_another_database
    app = routes_with(connection_class: OtherRecord.name)
    key = new_key
    responses = Array.new(2) do
      post(key: key, app: app) { Note.create!(name: 'elsewhere') && head(:ok) }
    end
    assert_equal [[200, 200], %w[elsewhere]], [responses.map(&:status), Note.pluck(:name)]
    assert_equal 1, OtherRecord.connection.select_value('SELECT count(*) FROM idempotency_keys')
  end
end
