# A request of Rack: its keys, its fingerprint, and its state before the handler ran.
require 'tempfile'
require 'pg_idempotency/compat'
require 'pg_idempotency/fingerprint'
require 'pg_idempotency/form'
require 'pg_idempotency/older_fingerprint'

class PgIdempotency
  class Request
    ORIGIN = %r{\Ahttps?://[^/]*}i
    CONSUMED = 'An earlier middleware has read the body of the request, and the server cannot ' \
               'rewind it. Put Rack::RewindableInput::Middleware before that one.'.freeze

    # JSON in PostgreSQL is UTF-8 without NUL.
    def self.text(value) = value.to_s.dup.force_encoding(Encoding::UTF_8).scrub.tr("\0", "\uFFFD")

    def initialize(env, header)
      @env = env
      @header = "HTTP_#{header.upcase.tr('-', '_')}"
      @original = nil
      @session = nil
      @restore_cookies = nil
    end

    def key? = !header_key.nil? || form_key?
    def form_key? = !form_keys.empty?
    def default_action = "#{@env['REQUEST_METHOD']} #{@env['PATH_INFO']}"

    # As the client sent it, if the server tells.
    def path
      target = @env['REQUEST_URI'] || "#{@env['SCRIPT_NAME']}#{@env['PATH_INFO']}"
      target.b.partition('?').first.sub(ORIGIN, '')
    end

    def correlation_id
      @correlation_id ||=
        Request.text(@env['HTTP_CORRELATION_ID'] || Compat.request_id(@env) || SecureRandom.uuid)
    end

    # The members for idempotency_open that the client has sent.
    def members(ignored_fields)
      raise CONSUMED if consumed?

      whole = fingerprint_of(body)
      fingerprint = ignored_fields.blank? ? whole : fingerprint_of(body_without(ignored_fields))
      older = [whole, OlderFingerprint.of(@env, body)].uniq - [fingerprint]
      @env['rack.input']&.rewind
      { key: header_key && passable(header_key),
        form_keys: form_keys.map { |key| passable(key) }.presence,
        fingerprint: fingerprint,
        older_fingerprints: older.presence,
        correlation_id: correlation_id }
    end

    # Call it before each run of the handler, which then gets the request as the client sent it.
    def reset
      return restore if @original

      @session = @env['rack.session']&.to_hash&.deep_dup
      @restore_cookies = Compat.save_cookies(@env)
      @original = @env.dup
    end

    # The response does not come from the handler. Its cookie could replace that of the first one.
    def forget_handler
      restore if @original
      @env['rack.session.options'][:skip] = true if @env['rack.session.options']
    end

    private

    def header_key = @env[@header]
    def passable(key) = key.b.gsub(/[^\x01-\x7f]/n, "\uFFFD".b).force_encoding(Encoding::UTF_8)
    def body = @body ||= body_without([])
    def body_without(fields) = Body.new(@env['CONTENT_TYPE'].to_s, -> { input }, ignored_fields: fields)
    def fingerprint_of(body) = Fingerprint.of(@env['REQUEST_METHOD'], "#{path}?#{@env['QUERY_STRING'].to_s.b}", body.covered)

    def form_keys
      @form_keys ||= begin
        values = body.form? ? field_values : []
        values.map(&:to_s).reject(&:empty?).uniq
      end
    end

    def field_values
      return [Compat.parsed_form(@env)[Form::FIELD]] if consumed?

      body.values_of(Form::FIELD).tap { @env['rack.input']&.rewind }
    end

    def consumed?
      stream = @env['rack.input']
      body.form? && stream && !stream.respond_to?(:rewind) && Compat.parsed_form(@env).present?
    end

    # The body from its start. Rack 3 allows an input that can be read only once, and none at all.
    def input
      stream = @env['rack.input'] or return StringIO.new
      stream = @env['rack.input'] = copy_of(stream) unless stream.respond_to?(:rewind)
      stream.tap(&:rewind)
    end

    def copy_of(stream)
      file = Tempfile.new('pg_idempotency', binmode: true)
      (@env['rack.tempfiles'] ||= []) << file
      while (chunk = stream.read(Body::CHUNK_SIZE))
        file.write(chunk)
      end
      raise CONSUMED if file.pos.zero? && @env['CONTENT_LENGTH'].to_i.positive?

      file
    end

    def restore
      Compat.forget_parsed_request(@env.replace(@original))
      @env['rack.input']&.rewind
      @restore_cookies.call
      session = @env['rack.session']
      return if session.nil? || session.to_hash == @session

      session.clear
      session.update(@session.deep_dup)
    end
  end
end
