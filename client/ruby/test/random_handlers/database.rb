# The tables and the models of random handlers.
module RandomHandlers
  class Thing < ActiveRecord::Base
    attr_accessor :hook, :is_audited

    before_commit { Note.create!(name: "audit of #{name}") if is_audited }
    after_commit { hook&.call }
  end

  class Note < ActiveRecord::Base
  end

  # Looks at the tables on a connection of its own.
  class Database
    TABLES = %w[things notes elsewhere].freeze
    SCHEMA = <<~SQL.freeze
      CREATE UNLOGGED TABLE things (id serial PRIMARY KEY, name text UNIQUE);
      CREATE UNLOGGED TABLE notes (id serial PRIMARY KEY, name text, thing text);
      CREATE UNLOGGED TABLE elsewhere (name text PRIMARY KEY);
      CREATE ROLE clerk;
      GRANT ALL ON things, notes, things_id_seq, notes_id_seq TO clerk
    SQL
    DEFER = 'ADD CONSTRAINT link FOREIGN KEY (thing) REFERENCES things (name) ' \
            'DEFERRABLE INITIALLY DEFERRED'.freeze
    ROWS = TABLES.map { |table| "SELECT '#{table} ' || name FROM #{table}" }
                 .join(' UNION ALL ').freeze
    DELETIONS = TABLES.map { |table| "old_#{table} AS (DELETE FROM #{table})" }.join(', ').freeze

    def initialize(connection)
      @connection = connection
      @connection.exec(SCHEMA)
      @connection.prepare('rows', ROWS)
      @connection.prepare('take_rows', "WITH #{DELETIONS} #{ROWS}")
      @is_deferred = false
      [Thing, Note].each(&:new) # reads their columns
    end

    def rows = @connection.exec_prepared('rows').column_values(0).sort

    # Also empties the tables.
    def take_rows = @connection.exec_prepared('take_rows').column_values(0).sort

    def prepare_for(program)
      return if program['deferred'] == @is_deferred

      @is_deferred = program['deferred']
      @connection.exec("TRUNCATE idempotency_keys, #{TABLES.join(', ')}")
      @connection.exec("ALTER TABLE notes #{@is_deferred ? DEFER : 'DROP CONSTRAINT link'}")
    end
  end
end
