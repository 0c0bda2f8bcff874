# A throw-away PostgreSQL server with the extension of this checkout.
require 'English'
require 'open3'
require 'tmpdir'

module Server
  ROOT = File.expand_path('../../../..', __dir__)

  module_function

  # The environment variables of libpq name the server until the tests end.
  def start
    folder = Dir.mktmpdir
    run('tests/support/cluster.sh', 'start', folder)
    ENV.update('PGHOST' => folder, 'PGPORT' => '5432', 'PGUSER' => 'postgres')

    # Minitest runs no tests, and no after_run, if a file fails to load.
    stop = -> { run('tests/support/cluster.sh', 'stop', folder) }
    Minitest.after_run(&stop)
    at_exit { stop.call if $ERROR_INFO }
  end

  def create_database(name, migrate: true)
    run('psql', '--no-psqlrc', '--dbname', 'postgres', '--command', "CREATE DATABASE #{name}")
    run('migrations/migrate', 'up', "dbname=#{name}") if migrate
  end

  # Returns the output of the command, and raises an error if it fails.
  def run(*command, chdir: ROOT)
    output, status = Open3.capture2e(*command, chdir: chdir)
    raise "#{command.join(' ')} failed:\n#{output}" unless status.success?

    output
  end
end
