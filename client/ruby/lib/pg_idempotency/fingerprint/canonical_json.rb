# Canonical JSON (RFC 8785). JSON.parse cannot read it for us: it accepts comments, duplicate
# members and lone surrogates, and each version of it accepts other things.
require 'strscan'
require 'pg_idempotency/fingerprint/canonical_number'

class PgIdempotency
  class CanonicalJson
    class Invalid < StandardError; end

    DEPTH_MAX = 1000
    SPACE = /[ \t\r\n]*/
    LITERAL = /true|false|null/
    NUMBER = /-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][+-]?[0-9]++)?/
    STRING = %r{"(?:[^"\\\x00-\x1f]++|\\["\\/bfnrt]|\\u\h{4})*+"}
    PLAIN_STRING = /"[^"\\\x00-\x1f]*+"/
    NEEDS_ESCAPE = /["\\\x00-\x1f]/
    ESCAPE = /(?:\\u\h{4})++|\\./
    SHORT_ESCAPES = { '"' => '\"', '\\' => '\\\\', "\b" => '\b', "\f" => '\f', "\n" => '\n',
                      "\r" => '\r', "\t" => '\t' }.freeze
    CHARACTERS = SHORT_ESCAPES.invert.merge('\/' => '/').freeze

    # Returns the canonical bytes without the members that the pointers name, or nil if there is no
    # canonical form. Each pointer is an array of its steps.
    def self.of(bytes, pointers = [])
      text = bytes.dup.force_encoding(Encoding::UTF_8)
      new(text).document(pointers).b if text.valid_encoding?
    rescue Invalid
      nil
    end

    def initialize(text)
      @scanner = StringScanner.new(text)
    end

    def document(pointers)
      canonical = value(pointers, 0)
      @scanner.skip(SPACE)
      @scanner.eos? ? canonical : raise(Invalid)
    end

    private

    def next?(token)
      @scanner.skip(token) || (@scanner.skip(SPACE) && @scanner.skip(token))
    end

    def expect(token) = next?(token) || raise(Invalid)

    def value(pointers, depth)
      @scanner.skip(SPACE)
      case @scanner.peek(1)
      when '{' then object(pointers, depth + 1)
      when '[' then array(pointers, depth + 1)
      when '"' then @scanner.scan(PLAIN_STRING) || quote(string)
      else @scanner.scan(LITERAL) || number
      end
    end

    def object(pointers, depth)
      raise Invalid if depth > DEPTH_MAX

      expect('{')
      members = {}
      until next?('}')
        expect(',') unless members.empty?
        name = string
        raise Invalid if members.key?(name)

        expect(':')
        members[name] = value(inside(pointers, name), depth)
      end
      pointers.each { |steps| members.delete(steps.first) if steps.size == 1 }
      write_object(members)
    end

    def array(pointers, depth)
      raise Invalid if depth > DEPTH_MAX

      expect('[')
      elements = []
      until next?(']')
        expect(',') unless elements.empty?
        elements << value(inside(pointers, elements.size.to_s), depth)
      end
      "[#{elements.join(',')}]"
    end

    # The rest of each pointer that leads into this member or element.
    def inside(pointers, name)
      return pointers if pointers.empty?

      pointers.filter_map { |first, *rest| rest if !rest.empty? && [name, '*'].include?(first) }
    end

    def write_object(members)
      names = members.keys
      sorted = names.all?(&:ascii_only?) ? names.sort : names.sort_by { |name| name.encode(Encoding::UTF_16BE).b }
      "{#{sorted.map { |name| "#{quote(name)}:#{members[name]}" }.join(',')}}"
    end

    def number
      CanonicalNumber.of(@scanner.scan(NUMBER) || raise(Invalid)) || raise(Invalid)
    end

    def string
      expect(STRING)
      text = @scanner.matched[1..-2]
      return text unless text.include?('\\')

      text.gsub(ESCAPE) { |escape| CHARACTERS[escape] || characters_of(escape) }
    end

    def characters_of(escapes)
      units = [escapes.delete('\\\\u')].pack('H*').force_encoding(Encoding::UTF_16BE)
      units.valid_encoding? ? units.encode(Encoding::UTF_8) : raise(Invalid)
    end

    def quote(text)
      return %("#{text}") unless NEEDS_ESCAPE.match?(text)

      escaped = text.gsub(NEEDS_ESCAPE) do |character|
        SHORT_ESCAPES[character] || format('\u%04x', character.ord)
      end
      %("#{escaped}")
    end
  end
end
