# With own commits, a handler gets no connection, rescues that error, and responds.
require_relative 'support/own_commits'

class MissingConnectionsTest < OwnCommitsCase
  class SmallPool < ActiveRecord::Base
    self.table_name = 'items'
    establish_connection(adapter: 'postgresql', database: 'shop', pool: 1, checkout_timeout: 0.01)
  end

  class Away < ActiveRecord::Base
    self.table_name = 'items'
    establish_connection(adapter: 'postgresql', database: 'away', host: __dir__)
  end

  def teardown
    [SmallPool, Away].each { |model| model.connection_pool.release_connection }
    super
  end

  [200, 400].each do |status|
    define_method("test_a_#{status}_after_an_empty_pool_is_not_stored") do
      taken = SmallPool.connection_pool.checkout
      assert_equal :ran, retry_after_rescue(status) { SmallPool.count }
    ensure
      SmallPool.connection_pool.checkin(taken)
    end

    define_method("test_a_#{status}_after_a_refused_connection_is_not_stored") do
      assert_equal :ran, retry_after_rescue(status) { Away.count }
    end
  end

  def test_a_response_after_a_refused_connection_of_the_driver_is_not_stored
    assert_equal :ran, retry_after_rescue(400) { PG.connect(host: __dir__) }
  end

  def test_a_response_after_a_write_is_stored
    assert_equal :replayed, retry_after_rescue(400) { Item.create!(name: 'a') && Away.count }
  end

  private

  def retry_after_rescue(status)
    response = own do
      yield
    rescue ActiveRecord::ActiveRecordError, PG::Error
      render json: {}, status: status
    end
    assert_equal status, response.status, log
    retried
  end
end
