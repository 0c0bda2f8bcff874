# Writes the installation into db/schema.rb. It overrides private methods of Active Record, so check
# this file for each new version of Rails.
require 'delegate'
require 'stringio'
require 'pg_idempotency/store/installation'

class PgIdempotency
  module Compat
    # db/schema.rb cannot hold functions, so one call of PgIdempotency.install stands for all our
    # objects.
    module SchemaDumper
      EXTENSION = /\A(?:.*\.)?pg_idempotency\z/ # from Rails 8.0 on, the name has its schema

      # A connection that does not list our extension.
      class WithoutExtension < SimpleDelegator
        def extensions = super.grep_v(EXTENSION)
      end

      def dump(*)
        @idempotency = Installation.find(@connection)
        super
      end

      private

      # Active Record has this method from Rails 7.1 on. Rails 8.1 gets its list of schemas from
      # another source, so we remove our schema's line from the output instead of filtering the
      # list.
      def schemas(stream)
        return super if @idempotency.nil? || @idempotency.visible?

        buffer = StringIO.new
        super(buffer)
        ours = "create_schema #{@idempotency.schema.inspect}"
        stream.print(buffer.string.lines.reject { |line| line.include?(ours) }.join)
      end

      def extensions(stream)
        connection = @connection
        @connection = WithoutExtension.new(connection) if @idempotency
        super
      ensure
        @connection = connection
      end

      # The call of install comes first, because tables of the application can refer to ours. But if
      # the application owns the table principals, our tables refer to it, so the call comes last.
      def tables(stream)
        return super unless @idempotency

        line = "  PgIdempotency.install(connection, schema: #{@idempotency.schema.inspect})"
        is_first = !@idempotency.visible? || @idempotency.tables.include?('principals')
        stream.puts(line, '') if is_first
        super
        stream.puts(line) unless is_first
      end

      def ignored?(table) = super || (!@idempotency.nil? && idempotency_tables.include?(table))

      # Rails 8.1 changes the search path for each schema that it dumps.
      def idempotency_tables
        @idempotency_tables ||= {}
        @idempotency_tables[@connection.schema_search_path] ||=
          Installation.find(@connection).tables
      end
    end
  end

  ActiveSupport.on_load(:active_record) do
    require 'active_record/connection_adapters/postgresql_adapter'
    ActiveRecord::ConnectionAdapters::PostgreSQL::SchemaDumper.prepend(Compat::SchemaDumper)
  end
end
