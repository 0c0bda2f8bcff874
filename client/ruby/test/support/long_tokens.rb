# Reads bodies with few but long tokens, in a process with little memory. Prints the name of each
# body that gets a wrong result or does not fit.
$LOAD_PATH.unshift(File.expand_path('../../lib', __dir__))
require 'pg_idempotency/fingerprint/fingerprint'
require 'stringio'

LENGTH = 2_000_000
BODIES = {
  spaces: ["[1#{' ' * LENGTH}]", '[1]'],
  outer_spaces: ["#{' ' * LENGTH}[1]#{' ' * LENGTH}", '[1]'],
  whole: ["#{'1' * LENGTH}e-#{LENGTH}", '0.1111111111111111'],
  fraction: ["0.#{'1' * LENGTH}", '0.1111111111111111'],
  exponent: ["1e-#{'1' * LENGTH}", '0'],
  padded_exponent: ["1e#{'0' * LENGTH}2", '100'],
  name: [%({"#{'a' * LENGTH}": 1}), %({"#{'a' * LENGTH}":1})],
  escapes: [%([ "#{'\n' * (LENGTH / 2)}"]), %(["#{'\n' * (LENGTH / 2)}"])],
  text_after_escapes: [%(["\\n#{'a' * LENGTH}\\/"]), %(["\\n#{'a' * LENGTH}/"])],
  depth: [%(#{'{"b":0,"a":[1,' * 500}"#{'a' * LENGTH}"#{']}' * 500}),
          %(#{'{"a":[1,' * 500}"#{'a' * LENGTH}"#{'],"b":0}' * 500})]
}.freeze
LIMITS = PgIdempotency::BodyLimits.new(PgIdempotency::BodyLimits::FULL_SCALE)
DIGITS = ('1' * LENGTH).freeze
UPLOAD = "--x\r\nContent-Disposition: form-data;#{' ' * LENGTH}name=a\r\n\r\nb\r\n--x--".freeze

def check(name)
  GC.start
  GC.disable # so that each copy counts
  puts name unless yield
rescue NoMemoryError, StandardError
  puts name
end

def form(text)
  PgIdempotency::Body.new('application/x-www-form-urlencoded', -> { StringIO.new(text) })
end

used = File.read('/proc/self/status')[/VmData:\s*(\d+)/, 1].to_i * 1024
Process.setrlimit(:DATA, used + (20 * LENGTH))
BODIES.each do |name, (body, canonical)|
  check(name) { PgIdempotency::CanonicalJson.of(body, [], LIMITS) == canonical }
  check("count of #{name}") do
    PgIdempotency::JsonCounter.new(body.b, LIMITS).worth_parsing?
  end
end
check(:index_of_a_field) { form("a[#{DIGITS}]=b").covered.end_with?("#{DIGITS}] 1:b\n") }
check(:value_of_a_field) { form("a=#{DIGITS}").values_of('a') == [DIGITS] }
check(:header_of_a_part) { PgIdempotency::FieldSearch.new(StringIO.new(UPLOAD), 'x', 'a').found? }
