# A throw-away PostgreSQL server with the extension of this checkout.
require 'English'
require 'tmpdir'

module Server
  ROOT = File.expand_path('../../../..', __dir__)

  module_function

  # The environment variables of libpq name the server until the tests end. THROW_AWAY_SERVER is
  # the folder of the socket of one that runs already.
  def start
    given = ENV.fetch('THROW_AWAY_SERVER', nil)
    return ENV.update('PGHOST' => given, 'PGUSER' => 'postgres') if given

    folder = Dir.mktmpdir
    run('tests/support/cluster.sh', 'start', folder)
    ENV.update('PGHOST' => folder, 'PGPORT' => '5432', 'PGUSER' => 'postgres')

    # Minitest runs no tests, and no after_run, if a file fails to load.
    stop = -> { run('tests/support/cluster.sh', 'stop', folder) }
    Minitest.after_run(&stop)
    at_exit { stop.call if $ERROR_INFO }
  end

  # INSTALLATION=portable installs the functions in PL/pgSQL.
  def create_database(name, migrate: true)
    run('psql', '--no-psqlrc', '--dbname', 'postgres', '--command', "CREATE DATABASE #{name}")
    command = ENV['INSTALLATION'] == 'portable' ? 'portable' : 'up'
    run('migrations/migrate', command, "dbname=#{name}") if migrate
  end

  # Returns the output of the command, and raises an error if it fails.
  def run(*command, chdir: ROOT)
    environment = command.first.is_a?(Hash) ? command.shift : {}
    output = IO.popen(environment, command, chdir: chdir, in: File::NULL, err: %i[child out],
                      &:read)
    raise "#{command.join(' ')} failed:\n#{output}" unless $CHILD_STATUS.success?

    output
  end
end
