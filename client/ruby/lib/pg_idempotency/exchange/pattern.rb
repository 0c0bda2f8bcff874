# A pattern in the option routes, such as "POST /orders/:id". options.rb has the syntax.
class PgIdempotency
  class Pattern
    FORM = %r{\A(?:(?<method>[A-Za-z-]+) +)?(?<path>/[^\s?#]*)\z}
    ONE_SEGMENT = /\A(?:\*|:.+|\{.+\}|<.+>)\z/

    # The segments of a path, in the form in which they are compared.
    def self.segments(path) = path.b.split('/').reject(&:empty?).map { |segment| plain(segment) }

    def self.plain(segment)
      bytes = segment.b.gsub(/%\h\h/n) { |escape| escape[1, 2].hex.chr }
      bytes.force_encoding(Encoding::UTF_8).scrub.downcase
    end

    # Raises an ArgumentError if the text is not a pattern.
    def initialize(text)
      parts = FORM.match(text) if text.is_a?(String)
      unless parts
        raise ArgumentError, 'a pattern is a string such as "/hooks/**" or "POST /orders/*"'
      end

      segments = parts[:path].split('/').reject(&:empty?)
      @method = parts[:method]&.upcase
      @has_rest = segments.last == '**'
      @segments = (@has_rest ? segments[..-2] : segments).map { |segment| expected(segment) }
    end

    def match?(method, segments)
      return false if @method && @method != method
      unless @has_rest ? segments.size >= @segments.size : segments.size == @segments.size
        return false
      end

      @segments.zip(segments).all? { |own, other| own == :any || own == other }
    end

    private

    def expected(segment)
      return :any if ONE_SEGMENT.match?(segment)
      if segment.include?('*')
        raise ArgumentError, '* has to be a whole segment, and ** the last one'
      end

      Pattern.plain(segment)
    end
  end
end
