# A cache of Rails that keeps its entries in PostgreSQL, in the main database or in another one.
require_relative 'support/own_commits'

class CachesTest < OwnCommitsCase
  Server.create_database('cache', migrate: false)

  class SharedRow < ActiveRecord::Base
    self.table_name = 'cache_rows'
  end

  class ApartRow < ActiveRecord::Base
    self.table_name = 'cache_rows'
    establish_connection('postgresql:///cache')
  end

  [SharedRow, ApartRow].each do |model|
    model.connection.execute('CREATE TABLE cache_rows (name text PRIMARY KEY, entry bytea)')
  end

  class Job < ActiveJob::Base
    def perform = nil
  end

  # Like Solid Cache, it counts in a transaction, and expires entries in a thread or in a job.
  class TableStore < ActiveSupport::Cache::Store
    def initialize(model)
      super()
      @model = model
    end

    def increment(name, amount = 1, **options)
      @model.transaction { (read(name).to_i + amount).tap { |sum| write(name, sum, options) } }
    end

    def clear(_options = nil) = @model.connection.truncate(@model.table_name)

    def cleanup(_options = nil)
      Job.perform_later
      pool = Concurrent::FixedThreadPool.new(1)
      pool << -> { @model.connection_pool.with_connection { @model.delete_all } }
      pool.shutdown
      pool.wait_for_termination
    end

    private

    def read_entry(key, **)
      row = @model.find_by(name: key)
      Marshal.load(row.entry) if row # rubocop:disable Security/MarshalLoad
    end

    def write_entry(key, entry, **)
      @model.upsert({ name: key, entry: Marshal.dump(entry) }, unique_by: :name)
    end

    def delete_entry(key, **) = @model.where(name: key).delete_all.positive?
  end

  OPERATIONS = {
    write: ->(cache) { cache.write('a', 1, expires_in: 60) },
    increment: ->(cache) { cache.increment('a', 1, expires_in: 60) },
    a_miss_of_fetch: ->(cache) { cache.fetch('a') { Item.count } },
    a_miss_of_fetch_multi: ->(cache) { cache.fetch_multi('a', 'b') { |name| name } },
    a_read_that_deletes_expired_entries: ->(cache) { cache.read_multi('expired') },
    delete: ->(cache) { cache.delete('expired') },
    expiry_in_the_background: :cleanup.to_proc,
    clear: :clear.to_proc
  }.freeze

  def setup
    super
    [SharedRow, ApartRow].each do |model|
      model.delete_all
      TableStore.new(model).write('expired', 1, expires_in: 1e-9)
    end
  end

  def teardown
    ApartRow.connection_pool.release_connection
    super
  end

  { the_main_database: SharedRow, another_database: ApartRow }.each do |place, model|
    cache = TableStore.new(model)

    OPERATIONS.each do |name, operation|
      define_method("test_#{name}_in_#{place}_does_not_mark") do
        assert_equal(:ran, retry_after_failure { operation.call(cache) })
      end
    end

    { a_write_after_the_cache: proc { cache.write('a', 1) && add('a') },
      a_write_in_a_fetch: proc { cache.fetch('a') { Item.insert({ name: 'a' }) && 1 } },
      a_write_in_a_fetch_multi: proc { cache.fetch_multi('a') { Item.insert({ name: 'a' }) && 1 } },
      a_write_in_a_nested_fetch: proc do
        cache.fetch('a') { cache.fetch('b') { Item.insert({ name: 'a' }) && 1 } }
      end,
      a_job_in_a_fetch: proc { cache.fetch('a') { Job.perform_later && 1 } },
      a_write_after_an_error_of_the_cache: proc do
        ignoring { cache.write('a', -> {}) } || Item.insert({ name: 'a' })
      end,
      a_transaction_that_writes_first: proc do
        Item.transaction { Item.insert({ name: 'a' }) && cache.increment('a') }
      end,
      a_transaction_that_writes_last: proc do
        Item.transaction { cache.increment('a') && Item.insert({ name: 'a' }) }
      end }.each do |name, handler|
      define_method("test_#{name}_marks_with_a_cache_in_#{place}") do
        assert_equal :outcome_unknown, retry_after_failure(&handler)
      end
    end
  end

  def test_a_corrected_form_runs_after_a_cache_write
    cache = TableStore.new(ApartRow)
    form = ->(name) { { key: nil, env: { params: { idempotency_key: @key, name: name } } } }
    own(**form.call('')) { cache.increment('a') && head(:unprocessable_entity) }
    assert_outcome 201, %w[a], own(**form.call('a')) { add(params[:name]) }
  end

  def test_a_cache_in_another_database_gets_no_warning_in_one_transaction
    post do
      add('a') && OPERATIONS.each_value { |operation| operation.call(TableStore.new(ApartRow)) }
    end
    assert_equal [%w[a], ''], [items, log]
  end

  def test_a_write_to_another_database_in_a_fetch_gets_the_warning
    post { add('a') && TableStore.new(ApartRow).fetch('a') { ApartRow.create!(name: 'real') && 1 } }
    assert_includes log, 'wrote to another database'
  end
end
