# The options of the gem. The functions get the Rack environment. In a controller they need no
# argument, except for on_event.
#
#   principal, guest, tenant   functions that return an id or nil, see docs/packages.md
#   routes                     rules by pattern, or a function that returns the rules or nil
#   atomic                     with false, routes keep their own commits unless a rule says otherwise
#   header                     another name for the header
#   connection_class           the class that calls connects_to for the database with the keys
#   create_principals          with false, unknown users get a 401 and are not added to principals
#   action                     a function that names the operation, by default its method and path
#   on_event                   gets each Event of a keyed request: kind, action, status and error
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
