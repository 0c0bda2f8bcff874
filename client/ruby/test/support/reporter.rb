# Prints "ok" or "not ok" for each test, which tests/run.sh counts.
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
