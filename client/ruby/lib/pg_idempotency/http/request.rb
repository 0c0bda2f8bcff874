# Reads the keys and the fingerprint of a Rack request, and can undo a handler's cookies.
require 'tempfile'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/keys'
require 'pg_idempotency/fingerprint/content_encoding'
require 'pg_idempotency/fingerprint/fingerprint'
require 'pg_idempotency/fingerprint/older_fingerprint'
require 'pg_idempotency/http/form'

class PgIdempotency
  class Request
    USUAL_HEADER = 'Idempotency-Key'.freeze
    CONSUMED = 'An earlier middleware has read the body of the request, and the server cannot ' \
               'rewind it. Put Rack::RewindableInput::Middleware before that middleware.'.freeze

    # Makes text that JSON in PostgreSQL can hold: UTF-8 without NUL.
    def self.text(value) = value.to_s.dup.force_encoding(Encoding::UTF_8).scrub.tr("\0", "\uFFFD")

    # The name of a header in the Rack environment.
    def self.variable_of(header) = "HTTP_#{header.upcase.tr('-', '_')}"

    attr_reader :env

    def initialize(env, header, max_body_values = BodyLimits::DEFAULT)
      @env = env
      @limits = BodyLimits.new(max_body_values)
      @header = Request.variable_of(header)
      @original = nil
      @session = nil
      @restore_cookies = nil
      @is_partial = false
    end

    def header_key = @env[@header]
    def key? = !header_key.nil? || form_key?
    def path = Compat.sent_path(@env)
    def default_action = "#{@env['REQUEST_METHOD']} #{@env['PATH_INFO']}"

    def form_key?
      !form_keys.empty?
    rescue TooLarge
      true
    end

    def correlation_id
      @correlation_id ||=
        Request.text(@env['HTTP_CORRELATION_ID'] || Compat.request_id(@env) || SecureRandom.uuid)
    end

    # The members for a SealedRequest that come from the client. Raises TooLarge.
    def members(ignored_fields)
      raise TooLarge if too_long?
      raise CONSUMED if consumed?

      copy_input(limit: Input::LENGTH_MAX)
      keys = form_keys.map { |key| Keys.passable(key) }
      hashes, older_hashes = fingerprints(ignored_fields)
      @is_partial = misses_bytes?
      @body = nil # the handler needs the memory
      @env['rack.input']&.rewind
      { key: header_key && Keys.passable(header_key),
        form_keys: keys.presence,
        by_script: (true if keys.any? && Form.by_script?(@env)),
        hashes: hashes,
        older_hashes: older_hashes,
        correlation_id: correlation_id }
    end

    # Whether the fingerprint that members has computed may lack a part of the body.
    def partial? = @is_partial

    # Call remember before the handler runs, so that forget_handler can undo its changes.
    def remember
      @session = session_values.deep_dup
      @restore_cookies = Compat.save_cookies(@env)
      @original = @env.dup
    end

    def session_changed? = session_values != @session

    # The block can read the body, and the next reader still gets all of it.
    def lend_input
      input
      yield
    ensure
      @env['rack.input'].try(:rewind)
    end

    # For a response that does not come from the handler. Skips the session's cookie, which could
    # replace the cookie of the first response.
    def forget_handler
      restore if @original
      @env['rack.session.options'][:skip] = true if @env['rack.session.options']
    end

    private

    # Loads only a copy of the session, because Rack sends the cookie of a loaded session again,
    # which can undo a logout in another request.
    def session_values = @env['rack.session']&.dup&.to_hash

    def too_long? = @env['CONTENT_LENGTH'].to_i > Input::LENGTH_MAX
    def body = @body ||= body_from(-> { input })

    def body_from(rewound, ignored_fields = [])
      Body.new(@env['CONTENT_TYPE'].to_s, rewound, ignored_fields: ignored_fields, limits: @limits)
    end

    def fingerprint_of(covered)
      Fingerprint.of(@env['REQUEST_METHOD'], "#{path}?#{@env['QUERY_STRING'].to_s.b}", covered)
    end

    # Returns the hashes that a sealed row can have, and a lambda for those of older formats.
    # A body beyond the limits is too costly to parse, so its retry has to send the same bytes. That
    # cannot work for an upload, whose boundary changes, or if a field has to stay out of the hash.
    def fingerprints(ignored_fields)
      decoded = ContentEncoding.decode(@env['HTTP_CONTENT_ENCODING'], Input.new(-> { input }))
      hashes = hashes_of(body, ignored_fields) { input }
      if decoded
        rewound = -> { StringIO.new(decoded) }
        hashes = hashes_of(body_from(rewound), ignored_fields, &rewound) | hashes
      end
      [hashes, -> { older_hashes }]
    rescue BodyLimits::Exceeded
      raise if ignored_fields.present? || body.multipart?

      [[fingerprint_of(decoded || Input.new(-> { input }))], -> { [] }]
    end

    # The first hash is stored. The second matches a key from before the route had ignored fields.
    # The block returns a stream of the whole Body.
    def hashes_of(whole, ignored_fields, &rewound)
      bodies = [(body_from(rewound, ignored_fields) if ignored_fields.present?), whole]
      bodies.compact.map { |one| fingerprint_of(one.covered) }.uniq
    end

    def older_hashes
      lend_input { [OlderFingerprint.of(@env, body_from(-> { input }))] }
    rescue BodyLimits::Exceeded
      []
    end

    def form_keys
      @form_keys ||= begin
        values = body.form? ? field_values : []
        values.map(&:to_s).reject(&:empty?).uniq
      end
    end

    def field_values
      return [Compat.parsed_form(@env)[Form::FIELD]] if consumed?

      begin
        body.values_of(Form::FIELD, is_too_long: too_long?)
      ensure
        @env['rack.input'].try(:rewind)
      end
    end

    def consumed?
      stream = @env['rack.input']
      body.form? && stream && !stream.respond_to?(:rewind) && Compat.parsed_form(@env).present?
    end

    # Earlier code can have read from an input that does not go back, or have put another in its
    # place. A body in chunks has no length to compare, but its form may have been parsed.
    def misses_bytes?
      return body.length < @env['CONTENT_LENGTH'].to_i if @env['CONTENT_LENGTH']

      body.form? && body.length.zero? && Compat.parsed_fields(@env).present?
    end

    # The body from its start. Rack 3 allows a request without an input.
    def input
      copy_input
      @env['rack.input']&.tap(&:rewind) || StringIO.new
    end

    # Copies the input to a file if it can be read only once, as Rack 3 allows. Only a keyed request
    # has a limit.
    def copy_input(limit: Float::INFINITY)
      stream = @env['rack.input']
      return if stream.nil? || stream.respond_to?(:rewind)

      file = Tempfile.new('pg_idempotency', binmode: true).tap(&:unlink)
      (@env['rack.tempfiles'] ||= []) << file
      @env['rack.response_finished']&.push(->(*) { file.close })
      while (chunk = stream.read(Input::CHUNK_SIZE))
        raise TooLarge if file.pos + chunk.bytesize > limit

        file.write(chunk)
      end
      raise CONSUMED if file.pos.zero? && @env['CONTENT_LENGTH'].to_i.positive?

      @env['rack.input'] = file
    end

    def restore
      Compat.forget_flash(@env.replace(@original))
      @restore_cookies.call
      session = @env['rack.session']
      return unless session && session_changed?

      session.clear
      session.update(@session.deep_dup)
    end
  end
end
