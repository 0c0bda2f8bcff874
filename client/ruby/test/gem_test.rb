# The gem that people build from the checkout.
require 'fileutils'
require 'minitest/autorun'
require_relative 'support/reporter'
require_relative 'support/server'

class GemTest < Minitest::Test
  SOURCE = File.expand_path('..', __dir__)

  # Builds and installs the gem once, and returns its folder.
  def self.installed
    @installed ||= begin
      folder = Dir.mktmpdir
      Minitest.after_run { FileUtils.remove_entry(folder) }
      file = File.join(folder, 'built.gem')
      Server.run('gem', 'build', 'pg_idempotency.gemspec', '--output', file, chdir: SOURCE)
      Server.run('gem', 'install', '--local', '--ignore-dependencies', '--no-document',
                 '--install-dir', folder, file)
      Dir[File.join(folder, 'gems', '*')].fetch(0)
    end
  end

  def test_the_installed_gem_loads
    environment = { 'GEM_PATH' => [File.expand_path('../..', installed), *Gem.path].join(':'),
                    'RUBYLIB' => nil }
    program = "require 'pg_idempotency'; puts Object.const_source_location(:PgIdempotency)"
    assert_includes Server.run(environment, RbConfig.ruby, '-e', program), installed
  end

  def test_the_gem_has_the_schema_as_a_file
    schema = File.join(installed, 'schema.sql')
    refute File.symlink?(schema)
    assert_includes File.read(schema), 'idempotency_open'
  end

  def test_the_gem_has_the_generator_and_its_template
    assert_equal %w[install_generator.rb migration.rb.tt],
                 Dir.children(File.join(installed, 'lib/generators/pg_idempotency')).sort
  end

  def test_the_gem_has_no_tests
    assert_equal %w[LICENSE README.md lib schema.sql sig], Dir.children(installed).sort
  end

  private

  def installed = self.class.installed
end
