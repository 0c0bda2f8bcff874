# HTML forms: the hidden field with the key, the fingerprint of a form with files, and the pages that a browser gets in place of a problem document.
require 'json'
require 'pg_idempotency/form_fields'
require 'pg_idempotency/keys'

class PgIdempotency
  # A view writes <%= idempotency_field %> into a form, so a double click has one effect.
  module Field
    def idempotency_field
      %(<input type="hidden" name="idempotency_key" value="#{Keys.random}">).html_safe
    end
  end

  # The form in the body of a request.
  class Form
    PAGES = {
      'idempotency_key_reuse' => ['You have already sent this form',
                                  'What you sent first is saved. What you changed afterwards is not. Open the form again to send something else.'],
      'request_in_progress' => ['Your request is still running', 'Reload this page in a moment to see its result.']
    }.freeze

    # Returns nothing if the error has no page.
    def self.page(code)
      title, text = PAGES[code]
      title && "<!DOCTYPE html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>#{title}</title>\n<h1>#{title}</h1>\n<p>#{text}</p>\n</html>\n"
    end

    def initialize(env)
      @env = env
      @type = env['CONTENT_TYPE'].to_s[%r{\A(multipart/form-data|application/x-www-form-urlencoded)}i]&.downcase
      @values = @type ? Rack::Request.new(env).POST : {}
    rescue StandardError # Rails says what is wrong with it
      @values = {}
    end

    # Different values of the field are joined like those of a header that comes twice, so the server refuses them.
    def key
      return unless @values.key?('idempotency_key')

      @keys ||= [*FormFields.values(@env, 'idempotency_key'), @values['idempotency_key']].map { |value| value&.to_s&.b }.uniq
      @keys.join(', ') if @keys.any?
    end

    # Stands for the body in the fingerprint, if it has a boundary, which is another one in each request.
    def fingerprint
      JSON.generate(parts_of(@values)) if @type == 'multipart/form-data' && @values.any?
    end

    private

    def parts_of(value)
      case value
      when Hash, Array then value.map { |part| parts_of(part) }
      when Tempfile then Digest::SHA256.file(value.path).hexdigest
      else Digest::SHA256.hexdigest(value.to_s) # the text may have any encoding
      end
    end
  end
end
