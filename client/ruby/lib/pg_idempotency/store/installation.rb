# Installs the functions and tables from schema.sql, and finds them in a database.
require 'digest'

class PgIdempotency
  class Installation
    SCHEMA = 'idempotency'.freeze
    FILE = File.expand_path('../../../schema.sql', __dir__)
    # The part of schema.sql that we run. The rest opens a transaction and sets values for psql.
    PLAIN_SQL = /^-- \+pg_idempotency Begin(.*)^-- \+pg_idempotency End/m
    FIND = <<~SQL.freeze
      SELECT nspname, nspname = ANY (pg_catalog.current_schemas(false)) AS is_visible
      FROM pg_catalog.pg_proc
      JOIN pg_catalog.pg_namespace AS n ON n.oid = pronamespace
      WHERE proname = 'idempotency_open'
      ORDER BY is_visible DESC, nspname = 'idempotency' DESC
      LIMIT 1
    SQL
    # Lists our tables. The table principals belongs to the application if the application has
    # created it, or has added a column.
    TABLES = <<~SQL.freeze
      SELECT relname
      FROM pg_catalog.pg_class AS c
      JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
      WHERE nspname = $1 AND relkind IN ('r', 'p') AND pg_catalog.pg_table_is_visible(c.oid) AND (
        relname IN ('idempotency_keys', 'idempotency_settings')
        OR pg_catalog.pg_partition_root(c.oid) IN (
          SELECT oid FROM pg_catalog.pg_class WHERE relname = 'idempotency_keys' AND relnamespace = n.oid)
        OR relname = 'principals'
          AND pg_catalog.obj_description(c.oid, 'pg_class') LIKE '% requests; idempotency keys %'
          AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 1 AND NOT attisdropped))
    SQL

    def self.run(connection, schema)
      # An application can support several databases, and has to start on all of them.
      unless connection.respond_to?(:raw_connection) &&
             connection.raw_connection.is_a?(PG::Connection)
        return warn('pg_idempotency is not installed, because it needs PostgreSQL and the ' \
                    "adapter is #{connection.adapter_name}. A request with a key will fail, so " \
                    'turn the gem off for this database.')
      end

      connection.transaction do
        connection.execute(
          "SET LOCAL idempotency_migrate.new_schema = #{connection.quote(schema.to_s)}"
        )
        connection.execute("SET LOCAL idempotency_migrate.wanted = 'any'")
        showing_warnings(connection.raw_connection) { connection.execute(text) }
      end
    end

    # From Rails 8.2 on, Active Record drops PostgreSQL's warnings unless the application has an
    # action for them. We print them, because our warnings tell the operator about privileges.
    def self.showing_warnings(raw)
      has_action = ActiveRecord.try(:db_warnings_action)
      previous = raw.set_notice_receiver do |notice|
        has_action && previous ? previous.call(notice) : warn(notice.error_message)
      end
      begin
        yield
      ensure
        raw.set_notice_receiver(&previous) unless raw.finished?
      end
    end
    private_class_method :showing_warnings

    def self.text = File.read(FILE, encoding: Encoding::UTF_8)[PLAIN_SQL, 1]

    # The digest changes when the gem has something new to install.
    def self.digest = Digest::SHA256.hexdigest(text)[0, 8]

    # Returns the installation in this database, or nil.
    def self.find(connection)
      schema, is_visible = connection.select_rows(FIND, 'SCHEMA').first
      schema && new(schema, is_visible, connection.select_values(
                                          TABLES.sub('$1') { connection.quote(schema) }, 'SCHEMA'
                                        ))
    end

    # tables has the names of the tables that the installation has made, if the search path finds
    # them.
    attr_reader :schema, :tables

    def initialize(schema, is_visible, tables)
      @schema = schema
      @is_visible = is_visible
      @tables = tables
    end

    # Whether the installation's schema is in the search path.
    def visible? = @is_visible
  end
end
