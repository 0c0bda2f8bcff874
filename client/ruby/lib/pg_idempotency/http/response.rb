# The response of a handler, or a response that we send in its place.
require 'json'
require 'stringio'
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/keys'
require 'pg_idempotency/http/chunks'
require 'pg_idempotency/http/header_text'
require 'pg_idempotency/http/stand_ins'

class PgIdempotency
  # A Rack response whose body is complete.
  class Response
    Problem = Struct.new(:status, :title, :detail, :headers)

    # The problem responses that the gem writes itself, because PostgreSQL is unavailable, has not
    # been asked, or cannot tell.
    PROBLEMS = {
      request_in_progress: Problem.new(
        409, 'Conflict', 'A request with this Idempotency-Key is still running. Retry later.',
        { 'Retry-After' => '1' }
      ),
      unknown_principal: Problem.new(
        401, 'Unauthorized', 'The principal of this request does not exist.', {}
      ),
      outcome_unknown: Problem.new(
        409, 'Conflict',
        'This server cannot read the first request with this Idempotency-Key. Check its result ' \
        'before you send a new key.',
        {}
      ),
      content_too_large: Problem.new(
        413, 'Content Too Large',
        'A request with an Idempotency-Key can have at most 2 GB, and its form fields at most 64 ' \
        'MB.',
        {}
      ),
      service_unavailable: Problem.new(
        503, 'Service Unavailable', 'The server is busy. Retry later.', { 'Retry-After' => '1' }
      )
    }.freeze
    PROBLEM_TYPE = 'application/problem+json'.freeze
    OTHER_SECRET = 'other_secret'.freeze # the reason of a 409 for a key that we cannot read
    FORM_TYPES = %w[text/html text/vnd.turbo-stream.html].freeze
    # These headers describe one connection, one browser or one moment, and Rack's own headers speak
    # to the HTTP server.
    NOT_STORED = /\A(?:connection|content-length|correlation-id|date|keep-alive|retry-after|server
                   |set-cookie|trailer|transfer-encoding|upgrade|x-powered-by|(?:x-)?ratelimit.*
                   |rack\..*)\z/x
    NO_STORE = 'no-store'.freeze
    DOCUMENT_SIZE_MAX = 1024 * 1024 # of a JSON body in which we look for an id or a code
    HIJACKED = 'writes its response to the socket, so a retry could not get it. Give the route ' \
               'the rule atomic: false or exclude.'.freeze

    # Collects a body. It is also the stream for a body of Rack 3 that has only the method call.
    class Buffer < StringIO
      SIZE_MAX = 64 * 1024 * 1024
      SECONDS_MAX = 30

      def initialize(log)
        super(''.b)
        @log = log
        @deadline = now + SECONDS_MAX
        @is_over_limit = false
      end

      def write(*parts)
        strings = parts.map { |part| part.to_s.b }
        @is_over_limit ||= size + strings.sum(&:bytesize) > SIZE_MAX || now > @deadline
        check_limit
        super(*strings)
      end

      # Raises if the body is too long or too slow. Call check_limit again at the end, because a
      # body can rescue the error.
      def check_limit
        return unless @is_over_limit

        raise TypeError, "#{@log.route}: the response is a stream that does not end, so a retry " \
                         'could not get it. Send it in a GET, or give the route the rule ' \
                         'atomic: false or exclude.'
      end

      private

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
    end

    def self.read(status, headers, body, log:)
      buffer = Buffer.new(log)
      body.respond_to?(:each) ? body.each { |part| buffer.write(part) } : body.call(buffer)
      buffer.check_limit
      of_handler(status, headers, buffer.string).tap do |response|
        raise TypeError, "#{log.route} #{HIJACKED}" if response.hijacked?
      end
    ensure
      body.close if body.respond_to?(:close)
    end

    def self.of_handler(status, headers, bytes)
      headers = Compat::Headers[headers.to_h.dup]
      if headers['Transfer-Encoding'].to_s.casecmp?('chunked')
        headers.delete('Transfer-Encoding')
        bytes = Chunks.content_of(bytes) || bytes
      end
      new(status.to_i, headers, bytes, from_handler: true)
    end

    # A redirect counts as a success if it tells a browser to go on with a GET.
    def self.success?(status) = status.between?(200, 299) || status.between?(301, 303)

    def self.of(reply) = new(reply.status, {}, ''.b).amend(reply)

    def self.problem(code, correlation_id, error_url: 'about:blank', detail: nil, reason: nil)
      problem = PROBLEMS.fetch(code)
      document = { type: error_url.gsub('{code}', code.to_s), title: problem.title,
                   status: problem.status, detail: detail || problem.detail, code: code,
                   reason: reason, correlation_id: correlation_id }.compact
      new(problem.status, problem.headers, ''.b).replace(JSON.generate(document), PROBLEM_TYPE)
    end

    attr_reader :status, :headers

    # Whether the response has a one-time secret, and whether its handler had steps or hooks.
    attr_writer :secret, :effect

    # Whether a retry has to run the handler again, and whether the body cannot be stored.
    attr_writer :temporary, :incomplete

    # The values of Set-Cookie that a retry gets.
    attr_writer :cookies

    # Whether the server has said that no retry will get this response.
    attr_accessor :not_stored

    def initialize(status, headers, body, from_handler: false)
      @from_handler = from_handler
      @status = status
      @headers = Compat::Headers[headers]
      @body = body
      @secret = false
      @effect = false
      @temporary = false
      @incomplete = false
      @cookies = []
      @not_stored = false
    end

    # Later middleware changes the headers of the response that it gets.
    def initialize_copy(original)
      super
      @headers = original.headers.dup
    end

    def from_handler? = @from_handler
    def size = @body.bytesize
    def error? = status >= 400

    # Whether the response is a page with a form. A controller shows a form again after invalid
    # input, which needs no write.
    def page_with_form?
      headers['Content-Type'].to_s.start_with?(*FORM_TYPES) && @body.b.match?(/<form[\s>]/i)
    end

    # Whether no route has matched, so that another application may get the request.
    def unrouted? = headers['X-Cascade'] == 'pass'

    # Whether the application will write the body to the socket itself.
    def hijacked? = headers.key?('rack.hijack')

    # Whether the server may get the headers and the body, once they are sealed.
    def storable? = !@secret && !@incomplete

    # Whether the handler passes on the request_in_progress of another service, which is not final.
    def in_progress? = status == 409 && small_json? && member('code') == 'request_in_progress'

    # The argument response of idempotency_close, for a request with this action.
    def facts(action)
      facts = if @secret
                facts_without_secret
              else
                { headers: stand_ins(action), resource_id: (resource_id if small_json?) }
              end
      flags = { has_effect: @effect, temporary: @temporary, incomplete: @incomplete }
      facts.merge(flags.select { |_name, is_set| is_set }, { status: status }).compact
    end

    # The headers and the body that a retry gets. The headers are pairs, with names in lowercase.
    def replayed_parts
      own = headers.to_h { |name, value| [name.downcase, HeaderText.lines_of(value).join(', ')] }
      own['cache-control'] ||= NO_STORE
      pairs = own.reject { |name, _value| NOT_STORED.match?(name) }.to_a
      [pairs + @cookies.map { |cookie| ['set-cookie', cookie] }, @body]
    end

    # Adds the headers that the client gets with a stored response. reply is that of the close.
    def as_stored(reply)
      return amend(reply) if @secret

      headers['Cache-Control'] ||= NO_STORE
      replace(@body)
    end

    # Applies the headers and the body of the server's reply to this response.
    def amend(reply)
      reply.headers.each do |name, value|
        # A row of format 4 can have this for a body without a type.
        next if name == 'Content-Type' && value.empty?

        headers[name] = Compat::RACK_3 ? value : Array(value).join("\n")
      end
      reply.body ? replace(reply.body) : self
    end

    def replace(body, type = nil)
      @body = body
      headers['Content-Type'] = type if type
      unless body.empty? || headers.key?('Transfer-Encoding')
        headers['Content-Length'] = body.bytesize.to_s
      end
      self
    end

    def show(page) = replace(page, 'text/html; charset=utf-8')

    # The code of a problem response, or nil for a replay or another type of response.
    def problem_code
      member('code') if headers['Content-Type'] == PROBLEM_TYPE && !headers['Idempotent-Replay']
    end

    def other_secret? = !problem_code.nil? && member('reason') == OTHER_SECRET

    # Whether the server has refused a key that the format text might accept.
    def needs_uuid?
      return false unless status == 400 && problem_code

      Array(member('errors')).any? { |error| error['code'] == 'invalid_format' } &&
        !@body.include?('visible characters')
    end

    # The Rack response. A body that is not valid UTF-8 is binary, because later middleware can
    # search the body, which fails if its bytes do not fit its encoding.
    def to_a
      text = @body.dup.force_encoding(Encoding::UTF_8)
      [status, headers, [text.valid_encoding? ? text : text.b]]
    end

    private

    # An empty body is no page, although Rails gives that type to "head :conflict". The server would
    # not store such a page.
    def stand_ins(action)
      type = @body.empty? ? '' : StandIns.content_type(headers['Content-Type'])
      location = headers['Location'] if status.between?(300, 399)
      { 'Content-Type' => type, 'Location' => location && StandIns.location(location, action) }
        .compact
    end

    def facts_without_secret
      { secret: true,
        headers: headers['Location'] ? { 'Location' => '' } : {},
        resource_id: (resource_id unless error?) }
    end

    def small_json?
      type = headers['Content-Type'].to_s.b.downcase
      size <= DOCUMENT_SIZE_MAX && (type.empty? || type.include?('json'))
    end

    def resource_id
      id = member('id')
      id if id.is_a?(String) && Keys::UUID.match?(id.b)
    end

    def member(name)
      return unless @body.b.match?(/\A\s*\{/) # saves parsing a long array

      JSON.parse(@body.dup)[name]
    rescue JSON::ParserError, EncodingError
      nil
    end
  end
end
