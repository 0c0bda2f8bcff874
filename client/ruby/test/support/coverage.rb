# Measures the lines that the tests reach, and writes a table into COVERAGE_FOLDER. Loaded by
# tests/coverage/ruby.sh.
require 'simplecov'

class CoverageTable
  def format(result)
    rows = result.files.map { |file| row(file.project_filename.delete_prefix('/'), file) }
    heading = line('file', 'lines', 'missed', 'percent')
    File.write(File.join(SimpleCov.coverage_path, 'table'),
               [heading, *rows, row('total', result.files)].join)
  end

  private

  def row(name, part)
    missed = part.missed_lines.is_a?(Array) ? part.missed_lines.size : part.missed_lines
    line(name, part.lines_of_code, missed, part.covered_percent.floor(1))
  end

  def line(name, *numbers)
    "#{name.ljust(40)}#{numbers.map { |number| number.to_s.rjust(8) }.join}\n"
  end
end

SimpleCov.start do
  root File.expand_path('../..', __dir__)
  coverage_dir ENV.fetch('COVERAGE_FOLDER')
  track_files 'lib/**/*.rb'
  add_filter %r{^/test/}
  formatter CoverageTable
end
