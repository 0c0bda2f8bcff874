# Tells the headers of the callbacks above the line idempotent from those of the handler.
require 'active_support/core_ext/object/deep_dup'

class PgIdempotency
  # Those callbacks run for each request, so their headers, such as a renewed token, are not stored.
  class EarlierHeaders
    # These describe the body whoever has set them, and the server would put its own in their place.
    OF_THE_BODY = /\A(?:content-(?:type|encoding|disposition)|cache-control|etag|location)\z/i

    # Call it where the handler begins.
    def initialize(controller)
      @controller = controller
      @before_handler = snapshot
      @after_handler = nil
    end

    def handler_returned
      @after_handler = snapshot
    end

    # Returns those of the final headers that do not belong to the handler. Rails' default headers
    # count as the handler's: JSON that has no header besides its type does not keep its bytes.
    def among(headers)
      defaults = @controller.class.make_response!(@controller.request).headers
      headers.select do |name, value|
        !OF_THE_BODY.match?(name) && defaults[name] != value && set_outside?(name, value)
      end
    end

    private

    def snapshot = @controller.response.headers.to_hash.deep_dup

    def set_outside?(name, value)
      @before_handler[name] == value || (!@after_handler.nil? && @after_handler[name] != value)
    end
  end
end
