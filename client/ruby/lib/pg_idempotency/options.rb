# The options of the gem, which the README describes.
require 'pg_idempotency/routes'

class PgIdempotency
  Options = Struct.new(:principal, :guest, :tenant, :connection_class, :create_principals, :action,
                       :on_event, :routes, :header, :atomic, keyword_init: true) do
    # Raises an ArgumentError if one is missing, unknown or invalid.
    def self.of(principal:, guest: nil, tenant: nil, connection_class: 'ActiveRecord::Base', create_principals: true,
                action: nil, on_event: nil, routes: {}, header: 'Idempotency-Key', atomic: true)
      raise ArgumentError, "header: #{header.inspect} is not the name of a header" unless header.is_a?(String) && header.match?(/\A[\w-]+\z/)
      raise ArgumentError, 'atomic has to be true or false' unless [true, false].include?(atomic)

      new(principal: principal, guest: guest, tenant: tenant, connection_class: connection_class, create_principals: create_principals,
          action: action, on_event: on_event, routes: routes.respond_to?(:call) ? routes : Routes.new(routes), header: header, atomic: atomic)
    end

    def pool = Object.const_get(connection_class.to_s).connection_pool
  end
end
