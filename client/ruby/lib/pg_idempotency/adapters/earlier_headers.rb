# Separates the handler's response headers from those set by callbacks before `idempotent`.
require 'active_support/core_ext/object/deep_dup'

class PgIdempotency
  # The callbacks that are declared before `idempotent` also run for a replay, so their headers,
  # such as a renewed token, are not stored.
  class EarlierHeaders
    # These headers are stored whoever has set them, because they describe the body.
    OF_THE_BODY = /\A(?:content-(?:type|encoding|disposition)|cache-control|etag|location)\z/i

    # Create the object just before the handler runs.
    def initialize(controller)
      @controller = controller
      @before_handler = snapshot
      @after_handler = nil
    end

    def handler_returned
      @after_handler = snapshot
    end

    # Returns the headers that do not belong to the handler.
    def among(headers)
      headers.select { |name, value| !OF_THE_BODY.match?(name) && set_outside?(name, value) }
    end

    private

    def snapshot = @controller.response.headers.to_hash.deep_dup

    def set_outside?(name, value)
      @before_handler[name] == value || (!@after_handler.nil? && @after_handler[name] != value)
    end
  end
end
