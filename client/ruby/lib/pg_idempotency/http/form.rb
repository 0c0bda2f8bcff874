# HTML forms: the hidden field with the key, and the pages that a browser gets for some refusals.
require 'pg_idempotency/base/keys'

class PgIdempotency
  # Put <%= idempotency_field %> into a form, so that a double click runs the action only once.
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

    # Whether JavaScript has sent the form, as opposed to an ordinary submit by the browser. A
    # script's request may be a preview or an autosave. tests/vectors/scripts.json has examples.
    def self.by_script?(env)
      return env['HTTP_SEC_FETCH_MODE'] != 'navigate' if env.key?('HTTP_SEC_FETCH_MODE')
      return true if env.key?('HTTP_HX_REQUEST') || env.key?('HTTP_X_TURBO_REQUEST_ID')
      return true if env['HTTP_X_REQUESTED_WITH'] == 'XMLHttpRequest'

      env.key?('HTTP_ORIGIN') && env.key?('HTTP_ACCEPT') &&
        !env['HTTP_ACCEPT'].b.include?('text/html')
    end

    # Returns the HTML page for the problem with this code, or nil if the problem has no page.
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
