# The options of the middleware and of `idempotent`. An option that is a function gets the Rack
# environment, which is optional in a controller. Only on_event gets an Event instead.
#
#   principal, guest, tenant   functions that return an id or nil, see docs/packages.md
#   routes                     rules by pattern, or a function that returns the rules or nil
#   atomic                     true runs a handler in one transaction; a route's rule overrides it
#   key_format                 :uuidv7, :uuid or :text; by default any text is a key, unless the
#                              database's setting key_format chooses a format
#   secret                     encrypts the stored responses, by default IDEMPOTENCY_SECRET from the
#                              environment; one string, with commas between secrets of at least 32
#                              bytes. secret_key_base follows in that list. The first secret seals
#                              new keys, and all of them replay
#   header                     the name of the header with the key, by default Idempotency-Key
#   connection_class           the class that calls connects_to for the database with the keys
#   database_timeout           the seconds that the gem waits for the reply to one of its own
#                              statements, plus any wait for a key; by default 60, and no limit for
#                              a commit, which may be waiting for a synchronous standby
#   max_body_values            the most names and values of JSON that the gem parses, by default
#                              100,000; a larger body is compared byte for byte. The other limits on
#                              a body scale with it, see below
#   create_principals          with false, unknown users get a 401 and are not added to principals
#   action                     a function that names the operation, by default its method and path
#   on_event                   gets each Event of a keyed request: kind, action, status, error
#                              and detail
#
# Each step has events of its own, with the step's name appended to the action. Without Rails there
# is no secret_key_base, so a request with a key gets a 500 unless you set a secret.
#
# docs/packages.md lists the rules. replay_cookies covers the cookie jar, but not a session that the
# request renews or drops. In a pattern, * matches one segment, as do :id, {id} and <int:id>. A
# final ** matches the path before it and everything below. Matching ignores the query, case,
# percent-encoding, extra slashes and a suffix such as .json. Below a path prefix, a pattern matches
# with and without the prefix.
#
# The log names a route by a pattern that you can copy. Where Rails has no template for a segment,
# that name has * if the segment has a digit or at least 20 characters, so check that a copied
# pattern covers only the routes that you mean.
#
# After decompression, the default of max_body_values allows 2.1 MiB of JSON or of text in a form,
# 10,000 fields and 100,000 escapes in a URL-encoded form, and 136 KiB for the headers of an
# upload's parts. No value allows more than 64 MiB of JSON or text. A body beyond these limits gets
# a 413 if it has to be parsed, as an upload or a body with ignored_fields has. Each concurrent
# request can take memory in proportion, so choose the lowest value that your clients need. Any body
# with a key is limited to 2 GB.
require 'pg_idempotency/base/log'
require 'pg_idempotency/exchange/routes'
require 'pg_idempotency/fingerprint/body_limits'
require 'pg_idempotency/store/sealing'

class PgIdempotency
  KEY_FORMATS = %w[uuidv7 uuid text].freeze
  UNSET = Object.new.freeze

  Options = Struct.new(:principal, :guest, :tenant, :connection_class, :create_principals, :action,
                       :on_event, :routes, :header, :atomic, :key_format, :database_timeout,
                       :max_body_values, :secrets, keyword_init: true) do
    # Raises an ArgumentError if an option is missing, unknown or invalid.
    def self.of(principal:, guest: nil, tenant: nil, connection_class: 'ActiveRecord::Base',
                create_principals: true, action: nil, on_event: nil, routes: {},
                header: 'Idempotency-Key', key_format: nil, atomic: false, database_timeout: UNSET,
                max_body_values: BodyLimits::DEFAULT, secret: nil)
      unless header.is_a?(String) && header.match?(/\A[\w-]+\z/)
        raise ArgumentError, "header: #{header.inspect} is not the name of a header"
      end
      raise ArgumentError, 'atomic has to be true or false' unless [true, false].include?(atomic)
      unless key_format.nil? || KEY_FORMATS.include?(key_format.to_s)
        raise ArgumentError, 'key_format has to be :uuidv7, :uuid or :text'
      end
      unless max_body_values.is_a?(Integer) && max_body_values.positive?
        raise ArgumentError, 'max_body_values has to be a positive integer'
      end

      new(principal: principal, guest: guest, tenant: tenant, connection_class: connection_class,
          create_principals: create_principals, action: action, on_event: on_event,
          routes: routes.respond_to?(:call) ? routes : Routes.new(routes), header: header,
          atomic: atomic, key_format: key_format&.to_s,
          database_timeout: seconds_of(database_timeout), max_body_values: max_body_values,
          secrets: secrets_of(secret))
    end

    # A missing secret is only logged, because builds and migrations load the application too.
    def self.secrets_of(secret)
      raise ArgumentError, 'secret has to be a string' unless secret.nil? || secret.is_a?(String)

      secrets = Sealing::Secrets.new(secret)
      Log.logger.error(Sealing::Secrets::HOW_TO_SET) if secrets.missing?
      secrets
    end

    def self.seconds_of(timeout)
      return if timeout.equal?(UNSET)
      return timeout.to_f if timeout.is_a?(Numeric) && timeout.positive?

      raise ArgumentError, 'database_timeout has to be a positive number of seconds'
    end
    private_class_method :secrets_of, :seconds_of

    def model = Object.const_get(connection_class.to_s)
    def pool = model.connection_pool
  end
end
