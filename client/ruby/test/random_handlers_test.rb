# Generated handlers do the same without the gem and behind it, or they are refused.
#
#   RANDOM_HANDLERS=5000 RANDOM_SEED=7 ruby client/ruby/test/random_handlers_test.rb
#   RANDOM_PROGRAM='{"actions": ...}' ruby client/ruby/test/random_handlers_test.rb
require_relative 'test_helper'
require_relative 'random_handlers/database'
require_relative 'random_handlers/generator'
require_relative 'random_handlers/interpreter'
require_relative 'random_handlers/judge'
require_relative 'random_handlers/shrinker'

class RandomHandlersTest < RequestTest
  include RandomHandlers

  # 200 have each kind of program.
  COUNT = Integer(ENV.fetch('RANDOM_HANDLERS', Size.of(200, full: 600)))
  SEED = Integer(ENV.fetch('RANDOM_SEED', 1))

  def teardown
    OBSERVER.exec('DROP TABLE things, notes, elsewhere; DROP ROLE clerk; DEALLOCATE ALL')
    Item.connection_pool.disconnect!
  end

  def test_no_handler_differs_in_silence_or_is_refused_without_a_limit
    judge = Judge.new(Database.new(OBSERVER))
    counts = Hash.new(0)
    examples = {}
    without_warnings_of_the_server do
      programs.each do |program|
        verdict = judge.verdict(program)
        counts[verdict] += 1
        examples[verdict] ||= shrunk(program, verdict, judge) if verdict.fault?
      end
    end
    puts summary(counts)
    assert examples.empty?, examples.values.join("\n")
  end

  private

  def programs
    return [JSON.parse(ENV.fetch('RANDOM_PROGRAM'))] if ENV.key?('RANDOM_PROGRAM')

    generator = Generator.new(SEED)
    (0...COUNT).lazy.map { |number| generator.program(number) }
  end

  # Such as the one for SET LOCAL outside of a transaction.
  def without_warnings_of_the_server
    Item.connection_pool.disconnect!
    ActiveRecord::Base.establish_connection("#{ENV.fetch('DATABASE_URL')}&min_messages=error")
    yield
  ensure
    ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
  end

  def shrunk(program, verdict, judge)
    smallest = Shrinker.shrink(program) { |smaller| judge.verdict(smaller) == verdict }
    "#{verdict.kind}, #{verdict.reason}: RANDOM_PROGRAM='#{JSON.generate(smallest)}'"
  end

  def summary(counts)
    totals = Hash.new(0)
    counts.each { |verdict, count| totals[verdict.kind] += count }
    reasons = counts.select { |verdict, _| verdict.reason }.map do |verdict, count|
      "#   #{count} #{verdict.kind}: #{verdict.reason}"
    end
    ["# seed #{SEED}: #{counts.values.sum} programs, #{totals[:same]} same, " \
     "#{totals[:refused] + totals[:unlisted]} refused, #{totals[:different]} silent differences",
     *reasons.sort_by { |line| line[/[a-z].*/] }]
  end
end

class RandomHandlersLimitsTest < Minitest::Test
  def test_the_readme_lists_each_limit_that_the_judge_accepts
    assert_empty RandomHandlers::Judge::LIMITS.values - Manual.refusals
  end
end
