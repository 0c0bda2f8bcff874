# Follows a connection pool that the application replaces, for example to change its password.
require 'pg_idempotency/base/compat'

class PgIdempotency
  # A request can outlive its pool, whose credentials may then no longer work.
  class LatestPool
    ADDRESS = %i[adapter service host hostaddr port database].freeze

    # Remembers the current role and shard, because a background thread has neither.
    def initialize(model)
      @first = model.connection_pool
      @handler = model.connection_handler
      @name = model.connection_specification_name
      @choice = { role: model.current_role, shard: model.current_shard }
    end

    # Ignores a new pool for another database, such as another tenant's, which lacks our key.
    def find
      pool = @handler.retrieve_connection_pool(@name, **@choice)
      pool && address_of(pool) == address_of(@first) ? pool.extend(Compat::Pool) : @first
    end

    private

    def address_of(pool) = pool.db_config.configuration_hash.values_at(*ADDRESS)
  end
end
