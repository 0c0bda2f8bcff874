# Canonicalizes JSON with few but long tokens, in a process with little memory. Prints the name of
# each body that gets a wrong result or does not fit.
$LOAD_PATH.unshift(File.expand_path('../../lib', __dir__))
require 'pg_idempotency/fingerprint'

LENGTH = 2_000_000
BODIES = {
  spaces: ["[1#{' ' * LENGTH}]", '[1]'],
  fraction: ["0.#{'1' * LENGTH}", '0.1111111111111111'],
  exponent: ["1e-#{'1' * LENGTH}", '0'],
  padded_exponent: ["1e#{'0' * LENGTH}2", '100'],
  escapes: [%([ "#{'\n' * (LENGTH / 2)}"]), %(["#{'\n' * (LENGTH / 2)}"])],
  depth: [%(#{'{"b":0,"a":[1,' * 500}"#{'a' * LENGTH}"#{']}' * 500}),
          %(#{'{"a":[1,' * 500}"#{'a' * LENGTH}"#{'],"b":0}' * 500})]
}.freeze

used = File.read('/proc/self/status')[/VmData:\s*(\d+)/, 1].to_i * 1024
Process.setrlimit(:DATA, used + (20 * LENGTH))
BODIES.each do |name, (body, canonical)|
  GC.start
  GC.disable # so that each copy counts
  puts name unless PgIdempotency::CanonicalJson.of(body) == canonical
rescue NoMemoryError, StandardError
  puts name
end
