# Rails 8.2 sends a statement and reads its result in two calls. With that version all other tests
# show this too, and here an adapter of our own does the same with any version.
require_relative 'support/own_commits'

class WholeQueriesTest < OwnCommitsCase
  # Stands for the adapter of Active Record.
  class TwoCalls
    include Internal::Compat::Adapter
    prepend Internal::Compat::WholeQueries::Adapter

    def self.run(text, *values)
      new.send(:perform_query, Item.connection.raw_connection, text, values)
    end

    def idempotency = Internal::Compat.guard_of(Item.connection)

    private

    def perform_query(raw, text, values)
      raw.discard_results
      values.empty? ? raw.send_query(text) : raw.send_query_params(text, values)
      raw.get_result.tap { nil while raw.get_result }.check
    end
  end

  def test_a_read_does_not_mark
    assert_equal(:ran, retry_after_failure do
      TwoCalls.run('TABLE items') && TwoCalls.run('SELECT $1::text', 'a')
    end)
  end

  def test_a_write_marks
    outcome = retry_after_failure { TwoCalls.run('INSERT INTO items (name) VALUES ($1)', 'a') }
    assert_equal [:outcome_unknown, %w[a]], [outcome, items]
  end

  def test_a_rescued_conflict_asks_for_a_retry
    response = post do
      TwoCalls.run('DO $$ BEGIN RAISE serialization_failure; END $$')
    rescue PG::TRSerializationFailure
      head :conflict
    end
    assert_outcome 503, [], response
  end

  def test_a_request_without_a_key_sends_its_statements_as_before
    calls = []
    raw = Item.connection.raw_connection
    raw.define_singleton_method(:send_query) { |text| super(calls.push(text).last) }
    own(key: nil) { TwoCalls.run('TABLE items') }
    assert_includes calls, 'TABLE items'
  ensure
    Item.connection_pool.disconnect!
  end
end
