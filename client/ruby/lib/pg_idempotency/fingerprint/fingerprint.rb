# The fingerprint of a request, as docs/formats.md defines it.
require 'openssl'
require 'pg_idempotency/fingerprint/body'

class PgIdempotency
  module Fingerprint
    # target is the path with its query, and covered is Body#covered. Returns hexadecimal digits.
    def self.of(method, target, covered)
      return hash_of(method, target, covered) unless covered.is_a?(LongNumbers::Covered)

      LongNumbers.join(*covered.map { |json| hash_of(method, target, json) })
    end

    def self.hash_of(method, target, covered)
      path, _, query = target.b.partition('?')
      digest = OpenSSL::Digest.new('SHA256') << method.upcase << "\n" << path << "\n"
      covered.is_a?(String) ? digest << covered : covered.each { |chunk| digest << chunk }
      query.empty? ? digest.hexdigest : OpenSSL::Digest.hexdigest('SHA256', digest.digest + query)
    end
  end
end
