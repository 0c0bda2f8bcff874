# Sends long requests and responses through the middleware, in a process that cannot hold them.
# Prints a line with the outcome of each.
$LOAD_PATH.unshift(File.expand_path('../../lib', __dir__))
require 'pg_idempotency'
require_relative 'internal'
require_relative 'size'

MEGABYTE = 1024 * 1024
LENGTH = Size.of(40, full: 200) * MEGABYTE

# The limits of 64 MB shrink with the bodies.
unless Size::FULL
  { Internal::Input => :MEMORY_MAX,
    Internal::Response::Buffer => :SIZE_MAX }.each do |owner, name|
    owner.send(:remove_const, name)
    owner.const_set(name, 4 * MEGABYTE)
  end
end

# A file with LENGTH zeros between the two strings. It takes no room on the disk.
def long_file(first, last)
  Tempfile.new(binmode: true).tap do |file|
    file.write(first)
    file.seek(LENGTH, IO::SEEK_CUR)
    file.write(last)
    file.rewind
  end
end

def part(parameters)
  long_file(%(--x\r\nContent-Disposition: form-data; #{parameters}\r\n\r\n), "\r\n--x--\r\n")
end

def status_of(type, input, key: Internal::Keys.random, body: ['{}'])
  app = PgIdempotency.new(->(_env) { [201, {}, body] }, principal: ->(_env) { 42 }, atomic: true)
  app.call({ 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/', 'CONTENT_TYPE' => type,
             'HTTP_IDEMPOTENCY_KEY' => key, 'rack.input' => input }.compact).first
rescue TypeError, NoMemoryError => e
  e.class.name
end

ActiveRecord::Base.logger = Logger.new(nil)
ActiveRecord::Base.establish_connection
status_of('text/plain', StringIO.new) # loads all code
Process.setrlimit(
  :DATA,
  (File.read('/proc/self/status')[/VmData:\s*(\d+)/, 1].to_i * 1024) + LENGTH - (10 * MEGABYTE)
)

upload = 'multipart/form-data; boundary=x'
form = 'application/x-www-form-urlencoded'
stubborn = lambda do |stream|
  (2 * LENGTH / MEGABYTE).times do
    stream.write('a' * MEGABYTE)
  rescue TypeError
    next
  end
end
{
  bytes: -> { status_of('application/json', long_file('["', '"]')) },
  file: -> { status_of(upload, part('name="a"; filename="a"')) },
  broken_upload: -> { status_of(upload, long_file('--y', '--y')) },
  text_field: -> { status_of(upload, part('name="a"')) },
  form: -> { status_of(form, long_file('a=', '&b=1')) },
  form_with_the_field: lambda do
    status_of(form, long_file('a=', "&idempotency_key=#{Internal::Keys.random}"), key: nil)
  end,
  form_without_a_key: -> { status_of(form, long_file('a=', '&b=1'), key: nil) },
  endless_response: -> { status_of('text/plain', StringIO.new, body: ['a' * MEGABYTE].cycle) },
  response_that_ignores_errors: -> { status_of('text/plain', StringIO.new, body: stubborn) }
}.each do |name, request|
  GC.start
  puts "#{name} #{request.call}"
end
