# Generated handlers do the same without the gem and with own commits, and their rows have a mark.
#
#   RANDOM_HANDLERS=5000 RANDOM_SEED=7 ruby client/ruby/test/own_commits_random_test.rb
require_relative 'support/own_commits'
require 'minitest/mock'
require_relative 'random_handlers/database'
require_relative 'random_handlers/generator'
require_relative 'random_handlers/interpreter'
require_relative 'random_handlers/own_commits_judge'
require_relative 'random_handlers/shrinker'

class OwnCommitsRandomTest < OwnCommitsCase
  include RandomHandlers

  COUNT = Integer(ENV.fetch('RANDOM_HANDLERS', Size.of(100, full: 600)))
  SEED = Integer(ENV.fetch('RANDOM_SEED', 1))
  MESSAGES_MAX = 14 # most programs have committed their first write by then
  CLAIM = 'idempotency_open('.freeze
  KILL = <<~SQL.freeze
    SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
    WHERE application_name = 'proxied'
  SQL

  def setup
    super
    @judge = OwnCommitsJudge.new(Database.new(OBSERVER), OBSERVER)
  end

  def teardown
    OBSERVER.exec('DROP TABLE things, notes, elsewhere; DROP ROLE clerk; DEALLOCATE ALL')
    Item.connection_pool.disconnect!
  end

  def test_no_handler_differs_or_is_refused
    with_database(min_messages: 'error') do
      programs(COUNT).each do |program|
        fault = @judge.difference(program)
        assert_nil fault, lambda {
          described(Shrinker.shrink(program) { |smaller| @judge.difference(smaller) })
        }
      end
    end
  end

  def test_after_a_cut_or_a_kill_rows_have_a_mark_and_a_key_without_one_is_free
    random = Random.new(SEED)
    with_proxy do |proxy|
      programs(COUNT / 3).each do |program|
        accident = %i[lose_request lose_reply kill].sample(random: random)
        position = random.rand(MESSAGES_MAX)
        fault = @judge.fault_after_accident(program) { arm(proxy, accident, position) }
        assert_nil fault, "#{accident} at message #{position}: #{described(program)}"
      end
    end
  end

  def test_the_judge_finds_a_watcher_that_misses_statements_outside_of_transactions
    kinds = Internal::OwnCommits::StatementKind
    original = kinds.method(:of)
    with_database(min_messages: 'error') do
      kinds.stub(
        :of, ->(text) { original.call(text).then { |kind| kind == :query ? :harmless : kind } }
      ) do
        faults = programs(100).lazy.filter_map do |program|
          @judge.fault_after_accident(program) { -> {} }
        end
        assert_equal 'rows have no mark', faults.first
      end
    end
  end

  private

  def described(program) = JSON.generate(program)

  # The last programs have a deferred constraint.
  def programs(count)
    generator = Generator.new(SEED)
    Array.new(count) { |number| generator.program(number * 200 / count) }
  end

  # Counts the messages from the claim on.
  def arm(proxy, accident, position)
    if accident == :kill
      proxy.once(CLAIM, :pass,
                 skip: position, run: ['psql', '--no-psqlrc', '--command', KILL, 'postgres'])
    else
      proxy.once(CLAIM, accident, skip: position)
    end
    -> { proxy.come_back.then { background.wait } }
  end
end
