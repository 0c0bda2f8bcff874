# The fingerprint of keys in format 2, which differs from the current one for forms and uploads.
require 'json'
require 'tempfile'
require 'pg_idempotency/fingerprint/fingerprint'

class PgIdempotency
  module OlderFingerprint
    UPLOAD = %r{\Amultipart/form-data}i

    module_function

    def of(env, body)
      uri = env['REQUEST_URI'] || "#{env['SCRIPT_NAME']}#{env['PATH_INFO']}"
      path = uri.b.partition('?').first.force_encoding(Encoding::UTF_8).scrub
      covered = upload(env) || body.json_or_bytes
      Fingerprint.of(env['REQUEST_METHOD'], "#{path.b}?#{env['QUERY_STRING'].to_s.b}", covered)
    end

    def upload(env)
      return unless UPLOAD.match?(env['CONTENT_TYPE'].to_s.b)

      env['rack.input']&.rewind
      with_fields(env) { |fields| JSON.generate(hashes_of(fields)) if fields.any? }
    rescue StandardError
      nil # Rails will report the broken upload
    end

    # Parses a copy of the environment, because Rack keeps what it has parsed there, and later
    # middleware may yet decode the body or choose where its files go.
    def with_fields(env)
      copy = env.except('rack.tempfiles', 'rack.multipart.tempfile_factory')
      yield Rack::Request.new(copy).POST
    ensure
      copy['rack.tempfiles']&.each(&:close!)
    end

    def hashes_of(value)
      case value
      when Hash, Array then value.map { |part| hashes_of(part) }
      when Tempfile then OpenSSL::Digest.new('SHA256').file(value.path).hexdigest
      else OpenSSL::Digest.hexdigest('SHA256', value.to_s)
      end
    end
  end
end
