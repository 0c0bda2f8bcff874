# frozen_string_literal: true

# Converts JSON to its canonical form (RFC 8785). We cannot use JSON.parse, because it accepts
# comments, duplicate members and lone surrogates, and its versions differ in what they accept.
require 'strscan'
require 'pg_idempotency/fingerprint/body_limits'
require 'pg_idempotency/fingerprint/canonical_number'
require 'pg_idempotency/fingerprint/json_counter'
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  class CanonicalJson
    class Invalid < StandardError; end

    DEPTH_MAX = 1000
    COPIED_MAX = 4096 # see enclose
    CACHED_ESCAPES_MAX = 20_000
    # A pattern needs memory for each repetition, unless it is a Run. So each repeated group has a
    # bound, and long strings are read in parts.
    SPACE = Run.of(/[ \t\r\n]/)
    DIGITS = Run.of(/[0-9]/)
    TEXT = Run.of(/[^"\\\x00-\x1f]/)
    # These patterns skip the space before a value, so the scanner then stands at the value's start.
    OBJECT_START = /\{#{SPACE}/
    ARRAY_START = /\[#{SPACE}/
    COMMA = /#{SPACE},#{SPACE}/
    COLON = /#{SPACE}:#{SPACE}/
    OBJECT_END = /#{SPACE}\}/
    ARRAY_END = /#{SPACE}\]/
    LITERAL = /true|false|null/
    NUMBER = /-?(?:0|[1-9]#{DIGITS})(?:\.[0-9]#{DIGITS})?(?:[eE][+-]?[0-9]#{DIGITS})?/
    PART_OF_STRING = %r{(?>(?:[^"\\\x00-\x1f]#{TEXT}|\\["\\/bfnrt]|\\u\h{4}){1,1000})}
    NEEDS_ESCAPE = /["\\\x00-\x1f]/
    ESCAPE = /\\u[dD][89abAB]\h\h\\u\h{4}|\\u\h{4}|\\./ # the escape of one character
    SHORT_ESCAPES = { '"' => '\"', '\\' => '\\\\', "\b" => '\b', "\f" => '\f', "\n" => '\n',
                      "\r" => '\r', "\t" => '\t' }.freeze
    CHARACTERS = SHORT_ESCAPES.invert.merge('\/' => '/').freeze

    # These patterns match values that are already canonical, as most are. A decimal is canonical if
    # it has at most 15 digits, no zero at its end, and is not below 0.000001.
    PLAIN_STRING = /"#{TEXT}(?:"|(?>(?:\\["\\bfnrt]#{TEXT}){1,200})")/
    PLAIN_INTEGER = /0|-?[1-9][0-9]{0,14}/
    PLAIN_DECIMAL = /-?(?![0-9.]{17}|0\.0{6})(?:0|[1-9]#{DIGITS})\.[0-9]#{DIGITS}(?<!0)/
    PLAIN_VALUE = /#{PLAIN_STRING}|(?:#{PLAIN_INTEGER}|#{PLAIN_DECIMAL})(?![0-9.eE])|#{LITERAL}/
    # A call of the scanner costs more than the bytes that it reads, so these patterns take several
    # tokens at once.
    PLAIN_MEMBER = /"(#{TEXT})"#{COLON}(#{PLAIN_VALUE})?/
    PLAIN_ELEMENTS = /#{PLAIN_VALUE}(?:,#{PLAIN_VALUE}){0,255}/

    # Returns the canonical bytes without the members that the pointers name, or nil if there is no
    # canonical form. Each pointer is an array of its steps. Raises BodyLimits::Exceeded.
    def self.of(bytes, pointers = [], limits = BodyLimits.new)
      text = bytes.dup.force_encoding(Encoding::UTF_8)
      return unless text.valid_encoding? && JsonCounter.worth_parsing?(bytes.b, limits)

      new(text).document(pointers).b
    rescue Invalid
      nil
    end

    def initialize(text)
      @scanner = StringScanner.new(text)
      # A document repeats few escapes, so each is decoded once.
      @characters = cache { |escape| CHARACTERS[escape] || character_of(escape) }
      @canonical_escapes = cache { |escape| escaped(@characters[escape]) }
    end

    def document(pointers)
      @scanner.skip(SPACE)
      canonical = value(pointers, 0)
      @scanner.skip(SPACE)
      raise Invalid unless @scanner.eos?

      canonical.is_a?(Array) ? canonical.flatten.join : canonical
    end

    private

    def cache
      Hash.new do |known, escape|
        known.clear if known.size >= CACHED_ESCAPES_MAX
        known[escape] = yield escape
      end
    end

    def expect(token) = @scanner.skip(token) || raise(Invalid)

    # Reads a comma and returns true, or reads the end of an object or array.
    def more?(ending)
      return true if @scanner.skip(COMMA)

      expect(ending)
      false
    end

    def value(pointers, depth)
      return object(pointers, depth + 1) if @scanner.skip(OBJECT_START)
      return array(pointers, depth + 1) if @scanner.skip(ARRAY_START)

      @scanner.scan(PLAIN_VALUE) || number || escaped_string
    end

    def object(pointers, depth)
      raise Invalid if depth > DEPTH_MAX
      return '{}' if @scanner.skip(OBJECT_END)

      members = {}
      read_member(members, pointers, depth)
      read_member(members, pointers, depth) while more?(OBJECT_END)
      pointers.each { |steps| members.delete(steps.first) if steps.size == 1 }
      write_object(members)
    end

    # Reads one member of an object, and adds its canonical text to members, under its name.
    def read_member(members, pointers, depth)
      if @scanner.skip(PLAIN_MEMBER)
        name = @scanner[1].freeze # a hash would copy a string that is not frozen
        written = name
        text = @scanner[2] || value(inside(pointers, name), depth)
      else
        name = string
        expect(COLON)
        written = escaped(name)
        text = value(inside(pointers, name), depth)
      end
      raise Invalid if members.key?(name)

      members[name] = text.is_a?(Array) ? ["\"#{written}\":", text] : "\"#{written}\":#{text}"
    end

    def array(pointers, depth)
      raise Invalid if depth > DEPTH_MAX
      return '[]' if @scanner.skip(ARRAY_END)

      elements = [element(pointers, 0, depth)]
      elements << element(pointers, elements.size, depth) while more?(ARRAY_END)
      enclose('[', elements, ']')
    end

    # Reads an element of an array, or several at once if no pointer needs their indexes.
    def element(pointers, index, depth)
      return value(inside(pointers, index.to_s), depth) unless pointers.empty?

      @scanner.scan(PLAIN_ELEMENTS) || value(pointers, depth)
    end

    # The rest of each pointer that leads into this member or element.
    def inside(pointers, name)
      return pointers if pointers.empty?

      pointers.filter_map { |first, *rest| rest if !rest.empty? && [name, '*'].include?(first) }
    end

    def write_object(members)
      names = members.keys
      sorted = if names.all?(&:ascii_only?)
                 names.sort
               else
                 names.sort_by { |name| name.encode(Encoding::UTF_16BE).b }
               end
      enclose('{', sorted.map! { |name| members[name] }, '}')
    end

    # Joins the texts with commas. Each level around the result would copy it again, so a long
    # result is a nested array of strings, which is joined once, at the end of the document.
    def enclose(opening, texts, closing)
      return [opening, texts.flat_map { |text| [',', text] }.drop(1), closing] if texts.any?(Array)

      joined = texts.join(',')
      joined.bytesize > COPIED_MAX ? [opening, joined, closing] : "#{opening}#{joined}#{closing}"
    end

    # Reads a number, or returns nil if something else comes next.
    def number
      text = @scanner.scan(NUMBER) or return
      CanonicalNumber.of(text) || raise(Invalid)
    end

    # Only the escapes \u and \/ can differ from their canonical form.
    def escaped_string
      text = raw_string
      text.match?(%r{\\[u/]}) ? text.gsub(ESCAPE, @canonical_escapes) : text
    end

    def string = raw_string[1..-2].gsub(ESCAPE, @characters)

    # Reads a string, and returns it as it was sent, with its quotes.
    def raw_string
      start = @scanner.pos
      expect('"')
      expect(PART_OF_STRING) until @scanner.skip('"')
      @scanner.string.byteslice(start, @scanner.pos - start)
    end

    def character_of(escape)
      units = [escape.delete('\\\\u')].pack('H*').force_encoding(Encoding::UTF_16BE)
      units.valid_encoding? ? units.encode(Encoding::UTF_8) : raise(Invalid)
    end

    def escaped(text)
      text.gsub(NEEDS_ESCAPE) do |character|
        SHORT_ESCAPES[character] || format('\u%04x', character.ord)
      end
    end
  end
end
