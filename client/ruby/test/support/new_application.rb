# Makes the current folder a Rails application, and runs the commands of the README in it. One
# process runs them all, because each start of Rails takes a second.
$LOAD_PATH.unshift(File.expand_path('../../lib', __dir__))
require 'logger'
require 'rails'
require 'rails/generators'
require 'active_record/railtie'
require 'pg_idempotency'

FileUtils.mkdir_p('config')
File.write('config/environment.rb', '')
File.write('config/database.yml', <<~YAML)
  development: { adapter: postgresql, database: new_development }
  test: { adapter: postgresql, database: new_test }
YAML

class NewApplication < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.secret_key_base = 'tests'
end

NewApplication.initialize!
NewApplication.load_tasks
2.times { Rails::Generators.invoke('pg_idempotency:install', [], destination_root: Dir.pwd) }
%w[db:create db:migrate db:rollback db:test:prepare].each { |task| Rake::Task[task].invoke }
