# The response of a handler, or one in its place.
class PgIdempotency
  # A response of Rack whose body is one text.
  class Response
    SIZE_MAX = 64 * 1024 * 1024
    SECONDS_MAX = 30
    Headers = defined?(Rack::Headers) ? Rack::Headers : Rack::Utils::HeaderHash

    attr_reader :status, :headers, :text

    # Reads a stream to its end.
    def initialize(status, headers, body)
      @status = status.to_i
      @headers = Headers[headers.to_h]
      @text = read(body).force_encoding(Encoding::UTF_8)
      %w[Content-Type Content-Length].each { |name| @headers.delete(name) } if @text.empty?
    ensure
      body.close if body.respond_to?(:close)
    end

    # Whether the response undoes the work of the handler. A browser takes a redirect for a success.
    def refusal?
      status >= 300 && !redirect?
    end

    def redirect? = [301, 302, 303].include?(status) && !headers['Location'].nil?

    # A client can follow a 307 or the like to a success, although it is a refusal.
    def other_3xx? = status.between?(300, 399) && !redirect?

    # The reason why a retry could not get the response.
    def flaw
      return 'a stream that does not end' if @endless

      'binary data' if !text.valid_encoding? || text.include?("\0")
    end

    # As idempotency_end_with_headers takes them. Rack has several headers of one name as lines or as an array.
    def headers_as_json
      JSON.generate(headers.transform_values { |value| Array(value).flat_map { |text| text.to_s.split("\n") } })
    end

    # Replaces the body and some headers. The others stay.
    def amend(more, text)
      @text = text.to_s
      headers.merge!(more)
      headers['Content-Length'] = @text.bytesize.to_s unless @text.empty?
      self
    end

    def to_a = [status, headers, [text]]

    private

    def read(body)
      text = ''.b
      end_time = Process.clock_gettime(Process::CLOCK_MONOTONIC) + SECONDS_MAX
      body.each do |part|
        text << part.b
        break if (@endless = text.bytesize > SIZE_MAX || Process.clock_gettime(Process::CLOCK_MONOTONIC) > end_time)
      end
      text
    end
  end
end
