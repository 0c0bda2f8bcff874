# Only the names that the manual shows are public, and those that Rails loads.
require 'minitest/autorun'
require_relative 'support/reporter'
require_relative 'support/server'

class PublicNamesTest < Minitest::Test
  # It loads every file, because a constant stays public if the entry point does not load its file.
  PROGRAM = <<~RUBY.freeze
    require 'logger'
    require 'rails'
    require 'pg_idempotency'
    Dir.glob('**/*.rb', base: 'client/ruby/lib') { |file| require file }
    puts PgIdempotency.constants.sort
  RUBY

  def test_all_other_constants_are_private
    names = Server.run(RbConfig.ruby, '-Iclient/ruby/lib', '-e', PROGRAM).split
    assert_equal %w[Context Controller Event Field InstallGenerator Railtie], names
  end
end
