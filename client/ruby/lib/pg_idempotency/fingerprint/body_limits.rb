# The limits that the option max_body_values sets. A parsed value takes far more memory than its
# text, so a body's pieces are counted before it is parsed.
require 'pg_idempotency/base/errors'
require 'pg_idempotency/fingerprint/input'

class PgIdempotency
  class BodyLimits
    # The message is the limit with its unit, such as "300000 form fields".
    class Exceeded < TooLarge; end

    DEFAULT = 100_000
    FULL_SCALE = 3_000_000 # the number of values that allows Input::MEMORY_MAX bytes
    UNITS = { json_values: 'names and values of JSON', json_bytes: 'bytes of JSON',
              fields: 'form fields', escapes: 'escapes in a form',
              part_headers: 'bytes of part headers', form_text: 'bytes of text in a form' }.freeze

    def initialize(values = DEFAULT)
      bytes = Input::MEMORY_MAX * [values, FULL_SCALE].min / FULL_SCALE
      @limits = { json_values: values, json_bytes: bytes, fields: values / 10, escapes: values,
                  part_headers: 4 * 1024 * 1024 * values / FULL_SCALE, form_text: bytes }
    end

    def allow?(kind, count) = count <= @limits.fetch(kind)

    def check(kind, count)
      raise Exceeded, "#{@limits[kind]} #{UNITS[kind]}" unless allow?(kind, count)
    end
  end
end
