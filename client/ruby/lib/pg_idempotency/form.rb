# HTML forms: the hidden field with the key, and the pages that take the place of a problem.
require 'pg_idempotency/keys'

class PgIdempotency
  # A view writes <%= idempotency_field %> into a form, so a double click has one effect.
  module Field
    def idempotency_field
      %(<input type="hidden" name="#{Form::FIELD}" value="#{Keys.random}">).html_safe
    end
  end

  class Form
    FIELD = 'idempotency_key'.freeze
    PAGES = {
      'idempotency_key_reuse' => [
        'You have already sent this form',
        'What you sent first is saved. What you changed afterwards is not. ' \
        'Open the form again to send something else.'
      ],
      'request_in_progress' => [
        'Your request is still running',
        'Reload this page in a moment to see its result.'
      ]
    }.freeze

    # Returns nothing if the problem with this code has no page.
    def self.page(code)
      title, text = PAGES[code]
      title && <<~HTML
        <!DOCTYPE html>
        <html lang="en">
        <meta charset="utf-8">
        <title>#{title}</title>
        <h1>#{title}</h1>
        <p>#{text}</p>
        </html>
      HTML
    end
  end
end
