# Writes the installation into db/schema.rb. It overrides private methods of Active Record, so check
# this file for each new version of Rails.
require 'stringio'
require 'pg_idempotency/installation'

class PgIdempotency
  module Compat
    # That file cannot have functions, so one call of PgIdempotency.install stands for all our objects.
    module SchemaDumper
      EXTENSION = /enable_extension "(?:.*\.)?pg_idempotency"/

      def dump(*)
        @idempotency = Installation.find(@connection)
        super
      end

      private

      # It exists from Rails 7.1 on.
      def schemas(stream)
        return super if @idempotency.nil? || @idempotency.visible?

        write_without("create_schema #{@idempotency.schema.inspect}", stream) { |buffer| super(buffer) }
      end

      def extensions(stream)
        @idempotency ? write_without(EXTENSION, stream) { |buffer| super(buffer) } : super
      end

      # Tables of the application can refer to ours. But ours refer to its principals, if it has them.
      def tables(stream)
        return super unless @idempotency

        line = "  PgIdempotency.install(connection, schema: #{@idempotency.schema.inspect})"
        is_first = !@idempotency.visible? || @idempotency.tables.include?('principals')
        stream.puts(line, '') if is_first
        super
        stream.puts(line) unless is_first
      end

      def ignored?(table) = super || @idempotency&.tables&.include?(table)

      def write_without(pattern, stream, &block)
        lines = StringIO.new.tap(&block).string.lines
        stream.print(lines.reject { |line| line[pattern] }.join)
      end
    end
  end
end

ActiveSupport.on_load(:active_record) do
  require 'active_record/connection_adapters/postgresql_adapter'
  ActiveRecord::ConnectionAdapters::PostgreSQL::SchemaDumper.prepend(PgIdempotency::Compat::SchemaDumper)
end
