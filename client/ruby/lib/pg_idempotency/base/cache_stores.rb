# Keeps the writes of Rails' cache stores from counting as writes of the request.
require 'active_support/cache'
require 'active_support/core_ext/class/subclasses'
require 'pg_idempotency/base/current'

class PgIdempotency
  # A retry may safely write to a cache again, even if the cache is a table, as in Solid Cache. So a
  # cache store's statements, and the threads and jobs with which it expires entries, neither mark a
  # key nor cause a warning.
  module CacheStores
    OPERATIONS = %i[fetch fetch_multi read read_multi exist? write write_multi increment decrement
                    delete delete_multi delete_matched cleanup clear].freeze
    FIRST_USE = Mutex.new

    # Other gems wrap the same methods with alias_method, which fails after a prepend, so we install
    # our wrappers only when the first key arrives. Each store needs its own wrapper, because its
    # increment does not call super.
    def self.install
      base = ActiveSupport::Cache::Store
      FIRST_USE.synchronize do
        unless base < Operations
          [*base.descendants, base].each { |store| store.prepend(Operations) }
        end
      end
    end

    module Operations
      OPERATIONS.each do |name|
        define_method(name) do |*arguments, &block|
          request = Current.request or return super(*arguments, &block)

          # The block of a fetch is code of the handler.
          in_request = block && proc { |*values| Current.with(request) { block.call(*values) } }
          Current.with(nil) { super(*arguments, &in_request) }
        end
        ruby2_keywords name
      end
    end
  end
end
