# Prints "ok" or "not ok" for each test, as tests/suites/supervise.sh expects.
$stdout.sync = true

# A suite gets this at its time limit. Rails would rescue the usual exception, and go on.
Signal.trap('TERM') do
  Thread.list.map(&:backtrace).uniq.each { |lines| puts 'A thread was here:', lines }
  exit!(false)
end

module Minitest
  class LineReporter < Reporter
    def record(result)
      io.puts "#{result.passed? ? 'ok' : 'not ok'} #{result.klass}##{result.name}"
    end
  end

  def self.plugin_lines_init(options)
    reporter.reporters.reject! { |other| other.is_a?(ProgressReporter) }
    reporter << LineReporter.new(options[:io], options)
  end

  extensions << 'lines'
end
