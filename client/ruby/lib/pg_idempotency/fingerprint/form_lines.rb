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
      named = parts.map { |part| [numbered(clean(part.name), counts), part] }
      kept = named.reject { |name, _part| ignored?(name, pointers) }
      sorted = kept.sort_by.with_index { |(name, _part), position| [name, position] }
      sorted.map { |name, part| line(kind, name, part) }.join.b
    end

    def line(kind, name, part)
      file_name = part.file_name && clean(part.file_name).rpartition(%r{[/\\]}n).last
      items = [name, file_name, part.content].compact.map { |item| " #{item.bytesize}:".b + item.b }
      "#{kind}#{items.join}\n".b
    end

    def clean(name) = name.gsub(/%22|%0D|%0A/n, BROWSER_ESCAPES)

    def numbered(name, counts)
      return name if !name.include?('[]') && NUMBERED.match?(name)

      before, _, after = name.partition('[]')
      before + "[#{counts[before] += 1}]" + after
    end

    def ignored?(name, pointers)
      names = name.delete(']').split('[', -1)
      pointers.any? do |steps|
        steps.zip(names).all? { |step, own| own && (step == '*' || step.b == own) }
      end
    end
  end
end
