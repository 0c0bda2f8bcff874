# The generator behind `rails generate pg_idempotency:install`, which writes a migration.
require 'rails/generators'
require 'rails/generators/active_record'
require 'pg_idempotency'

class PgIdempotency
  class InstallGenerator < Rails::Generators::Base
    include ActiveRecord::Generators::Migration

    NEXT_STEP = <<~TEXT.freeze

      Run bin/rails db:migrate. If no controller calls idempotent yet, do that after your authentication.
      With the authentication that Rails generates:

        idempotent principal: -> { Current.user.id if authenticated? }

      With Devise, or anything else that has current_user:

        idempotent principal: -> { current_user&.id }

      Your controllers commit as they do without a key. Give the rule atomic: true to a route whose
      writes should all be undone when it fails.
    TEXT

    desc 'Writes a migration that installs or updates the functions and tables of pg_idempotency.'
    source_root __dir__
    class_option :schema, type: :string, default: Installation::SCHEMA,
                          desc: 'The schema of a new installation'
    class_option :database, type: :string, aliases: '--db',
                            desc: 'The database with the keys, if you have several'

    # The migration's name ends with a digest of the SQL, because a newer gem needs a second
    # migration, and Rails refuses two migrations with the same name.
    def write_migration
      migration_template 'migration.rb.tt', File.join(
        db_migrate_path, "install_pg_idempotency_#{Installation.digest}.rb"
      )
    end

    def show_next_step
      say NEXT_STEP if behavior == :invoke
    end
  end
end
