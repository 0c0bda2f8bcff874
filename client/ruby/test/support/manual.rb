require 'open3'

# Gives the tests the examples and the refusals of the manual, through tests/support/manual.py.
module Manual
  READER = File.expand_path('../../../../tests/support/manual.py', __dir__)

  def self.example(label) = read('example', label)
  def self.refusals = read('refusals').split

  def self.read(*command)
    output, status = Open3.capture2(READER, *command)
    raise "manual.py #{command.join(' ')} has failed" unless status.success?

    output
  end
end
