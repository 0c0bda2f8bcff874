# Records the response body of a handler with own commits, while a stream still reaches the client
# as it would without a key.
require 'stringio'
require 'pg_idempotency/base/compat/own_commits'
require 'pg_idempotency/http/response'

class PgIdempotency
  class OwnCommits
    # A body of Rack that keeps a copy of its parts.
    class Stream
      JSON_TYPE = %r{\A\s*application/(?:[^;]*\+)?json\s*(?:;|\z)}i
      WITHOUT_BODY = [204, 205, 304].freeze

      # The stream for a body of Rack 3 that has only the method call.
      class Writer < StringIO
        def initialize(on_part)
          super(+'')
          @on_part = on_part
        end

        def write(*parts) = parts.sum { |part| part.to_s.tap(&@on_part).bytesize }
      end

      # Lets the HTTP server or a proxy send a file by its path. If it does, close makes our copy.
      module OfFile
        def to_path = @body.to_path
      end

      def initialize(body, handler)
        @body = body
        @handler = handler
        @copy = ''.b # nil when it is too long
        @on_end = nil
        @has_begun = false
        @hang_up = nil # the error of the server that could not send a part
        @deadline = nil
        @whole = nil
        extend OfFile if body.respond_to?(:to_path)
      end

      # Whether the response is sent only after the key is closed. JSON has to wait, because
      # idempotency_close can change its bytes.
      def hold_back?(status, headers)
        return true if WITHOUT_BODY.include?(status.to_i)
        return true if JSON_TYPE.match?(Compat::Headers[headers.to_h]['Content-Type'].to_s.b)

        Compat::OwnCommits.in_memory?(@body, @handler.env)
      end

      # Returns all bytes.
      def read
        bytes = ''.b
        each_part { |part| bytes << part.to_s.b }
        bytes
      end

      # When the stream ends, the block gets all bytes, or nil if they are too many or the stream
      # has broken off.
      def on_end(&block)
        @on_end = block
      end

      # The handler goes on if the client hangs up, so that a retry gets the whole response.
      def each(&client)
        return to_enum unless client
        return yield @whole if @whole
        return if @has_begun

        @has_begun = true
        copy_all(&client)
        raise @hang_up if @hang_up
      end

      # Rails calls this method for response.body, as in an after_action. We keep the bytes, so that
      # the client still gets them.
      def body
        @whole ||= each.to_a.join
        @whole.dup
      end

      def close
        return if @has_begun

        @has_begun = true
        hang_up(IOError.new('the response was closed before it was sent'))
        copy_all
      rescue IOError => e
        raise unless e.equal?(@hang_up)
      end

      private

      def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

      def each_part(&block)
        @handler.in_request do
          @body.respond_to?(:each) ? @body.each(&block) : @body.call(Writer.new(block))
        ensure
          @body.close if @body.respond_to?(:close)
        end
      end

      def copy_all(&client)
        is_whole = false
        each_part do |part|
          keep(part)
          pass_on(part, &client)
        end
        is_whole = true
      ensure
        @on_end.call(is_whole ? @copy : nil)
      end

      def keep(part)
        @copy&.concat(part.to_s.b)
        @copy = nil if @copy && @copy.bytesize > Response::Buffer::SIZE_MAX
      end

      def pass_on(part)
        return stop_if_endless if @hang_up

        begin
          yield part
        rescue StandardError => e
          hang_up(e)
        end
      end

      def hang_up(error)
        @hang_up = error
        @deadline = now + Response::Buffer::SECONDS_MAX
      end

      def stop_if_endless
        @copy = nil if now > @deadline
        raise @hang_up if @copy.nil?
      end
    end
  end
end
