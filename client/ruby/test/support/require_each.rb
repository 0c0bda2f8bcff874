# Each argument is a file and its constants. Requires the file in a process of its own, and prints
# the constants that are missing.
$stdout.sync = true
GC.disable # the processes are short
Gem::Specification.to_a # or each of them would read the list of gems

ARGV.map(&:split).each do |file, *constants|
  child = fork do
    require file
    missing = constants.reject { |name| PgIdempotency.const_defined?(name, false) }
    puts "#{file} lacks #{missing.join(', ')}" if missing.any?
    exit!(true)
  end
  abort "#{file} does not load" unless Process.wait2(child).last.success?
end
