# Converts a form or an upload to the lines of text that the fingerprint covers.
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  module FormLines
    ALWAYS_IGNORED = %w[idempotency_key _csrf authenticity_token csrf_token csrfmiddlewaretoken]
                     .map { |name| [name] }.freeze
    BROWSER_ESCAPES = { '%22' => '"', '%0D' => "\r", '%0A' => "\n" }.freeze
    NUMBERED = /\[[0-9]#{Run.of(/[0-9]/)}\]\z/n

    module_function

    # pointers name the ignored fields. Each pointer is an array of its steps.
    def of(parts, pointers)
      files, fields = parts.partition(&:file_name)
      ignored = ALWAYS_IGNORED + pointers
      lines('field', fields, ignored) + lines('file', files, ignored)
    end

    def lines(kind, parts, pointers)
      counts = Hash.new(-1)
      named = parts.group_by { |part| numbered(clean(part.name), counts) }
      kept(named.keys, pointers).sort.each_with_object(''.b) do |name, text|
        named[name].each { |part| add_line(text, kind, name, part) }
      end
    end

    # Only the pointers whose first step fits a name have to be compared with that name.
    def kept(names, pointers)
      by_first_step = pointers.group_by { |steps| steps.first.b }
      wildcards = by_first_step.delete('*')
      names.reject do |name|
        first = name.partition('[').first
        first.delete!(']') if first.include?(']')
        ignored?(name, by_first_step[first]) || ignored?(name, wildcards)
      end
    end

    def add_line(text, kind, name, part)
      file_name = part.file_name && clean(part.file_name).rpartition(%r{[/\\]}n).last
      text << kind
      [name, file_name, part.content].each { |item| text << " #{item.bytesize}:" << item if item }
      text << "\n"
    end

    def clean(name) = name.include?('%') ? name.gsub(/%22|%0D|%0A/n, BROWSER_ESCAPES) : name

    def numbered(name, counts)
      return name if name.end_with?(']') && !name.include?('[]') && NUMBERED.match?(name)

      before, _, after = name.partition('[]')
      before + "[#{counts[before] += 1}]" + after
    end

    def ignored?(name, pointers)
      return false if pointers.nil?

      names = name.delete(']').split('[', -1)
      pointers.any? do |steps|
        steps.zip(names).all? { |step, own| own && (step == '*' || step.b == own) }
      end
    end
  end
end
