# Each require of version 1.3 still works in a process that has loaded nothing else of the gem.
require 'minitest/autorun'
require 'yaml'
require_relative 'support/reporter'
require_relative 'support/server'

class RequiresTest < Minitest::Test
  FILES = YAML.load_file(File.join(__dir__, 'support/requires.yml'))

  def test_files_that_need_no_other_require_have_their_constants
    assert_empty faults_in(FILES.fetch('alone'))
  end

  def test_files_that_need_active_record_have_their_constants
    assert_empty faults_in(FILES.fetch('after_active_record'), '-rlogger', '-ractive_record',
                           '-rpg', '-rrack')
  end

  private

  def faults_in(files, *options)
    lists = files.map { |file, constants| [file, *constants].join(' ') }
    Server.run(RbConfig.ruby, '-Iclient/ruby/lib', *options,
               'client/ruby/test/support/require_each.rb', *lists)
  end
end
