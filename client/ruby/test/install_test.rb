# PgIdempotency.install, and the databases that Rails builds from db/schema.rb.
require_relative 'test_helper'

class InstallTest < RequestTest
  class OtherRecord < ActiveRecord::Base
    self.abstract_class = true
  end

  PLACE =
    "SELECT pronamespace::regnamespace::text FROM pg_proc WHERE proname = 'idempotency_open'".freeze

  def teardown
    OtherRecord.remove_connection
    super
  end

  def test_a_second_installation_keeps_the_keys
    key = new_key
    PgIdempotency.install(new_database)
    send_request(key)
    PgIdempotency.install(connection)
    assert_equal [%w[idempotency], 'true'],
                 [connection.select_values(PLACE), send_request(key)['Idempotent-Replay']]
  end

  def test_it_is_part_of_the_transaction_of_the_caller
    new_database.transaction do
      PgIdempotency.install(connection)
      raise ActiveRecord::Rollback
    end
    assert_empty connection.select_values(PLACE)
  end

  def test_an_owner_who_cannot_create_the_extension_gets_the_functions
    new_database.execute(
      "CREATE ROLE owner CREATEROLE; GRANT CREATE ON DATABASE #{connection.current_database} TO " \
      'owner; SET ROLE owner'
    )
    PgIdempotency.install(connection, schema: 'Our keys')
    assert_equal [[%("Our keys")], 201], [connection.select_values(PLACE), send_request.status]
    assert_includes dump, %(PgIdempotency.install(connection, schema: "Our keys"))
  end

  def test_a_migration_on_another_database_only_warns
    assert_output('', /needs PostgreSQL.*SQLite/) do
      PgIdempotency.install(Struct.new(:adapter_name).new('SQLite'))
    end
  end

  def test_the_warnings_of_the_server_reach_the_terminal
    new_database.execute(
      'CREATE ROLE stranger; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO stranger'
    )
    _output, errors = capture_subprocess_io { PgIdempotency.install(connection) }
    assert_match(/WARNING: .* stranger .*HINT: /m, errors)
  end

  # Rails 8.2 has such a receiver.
  def test_the_warnings_pass_a_notice_receiver_which_is_back_afterwards
    new_database.execute(
      'CREATE ROLE outsider; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO outsider'
    )
    notices = []
    connection.raw_connection.set_notice_receiver { |notice| notices << notice.error_message }
    assert_output('', /WARNING: .* outsider /) { PgIdempotency.install(connection) }
    connection.execute("DO $$ BEGIN RAISE WARNING 'later'; END $$")
    assert_match(/later/, notices.last)
  end

  # Rails 7.1 has this action, whose receiver can raise.
  def test_the_action_for_warnings_gets_them_in_place_of_the_terminal
    new_database.execute(
      'CREATE ROLE visitor; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO visitor'
    )
    notices = []
    connection.raw_connection.set_notice_receiver { |notice| notices << notice.error_message }
    ActiveRecord.stub(:try, ->(name) { :raise if name == :db_warnings_action }) do
      assert_output('', '') { PgIdempotency.install(connection) }
    end
    assert_match(/ visitor /, notices.join)
  end

  def test_schema_rb_has_one_line_for_the_installation
    PgIdempotency.install(new_database)
    assert_equal [%(  PgIdempotency.install(connection, schema: "idempotency")\n)],
                 dump.lines.grep(/idempotency|principals/i)
  end

  def test_schema_rb_of_a_database_without_an_installation_has_no_such_line
    new_database
    refute_match(/idempotency/i, dump)
  end

  def test_a_table_in_schema_rb_can_refer_to_our_principals
    PgIdempotency.install(new_database, schema: 'public')
    connection.execute('CREATE TABLE orders (buyer uuid REFERENCES principals)')
    assert_equal %w[orders], dump.scan(/create_table "(\w+)"/).flatten
    assert_same_after_loading
  end

  def test_schema_rb_keeps_the_principals_of_the_application
    new_database.execute('CREATE TABLE principals (id uuid PRIMARY KEY, name text)')
    PgIdempotency.install(connection, schema: 'public')
    assert_same_after_loading
    assert_equal [%w[principals], %w[id name]],
                 [connection.foreign_keys('idempotency_keys').map(&:to_table),
                  connection.columns('principals').map(&:name)]
  end

  # Rails 8.1 does this for each schema that it dumps.
  def test_schema_rb_leaves_out_our_tables_if_the_search_path_changes_during_the_dump
    PgIdempotency.install(new_database)
    dumper = connection.create_schema_dumper({})
    dumper.define_singleton_method(:tables) do |stream|
      @connection.schema_search_path = 'idempotency'
      super(stream)
    end
    refute_includes dumper.dump(StringIO.new).string, 'create_table'
  end

  if ActiveRecord.version >= Gem::Version.new('8.1')
    def test_schema_rb_with_all_schemas_leaves_out_only_our_tables
      PgIdempotency.install(new_database)
      connection.execute(
        'CREATE TABLE idempotency.notes (name text); CREATE TABLE public.principals (name text)'
      )
      with_all_schemas do
        assert_equal %w[notes principals], dump.scan(/create_table "(?:\w+\.)?(\w+)"/).flatten.sort
        assert_same_after_loading
      end
    end
  end

  def test_the_generated_migration_reaches_the_test_database
    Dir.mktmpdir do |root|
      output = Server.run({ 'DATABASE_URL' => nil, 'RAILS_ENV' => 'development' }, RbConfig.ruby,
                          File.join(__dir__, 'support/new_application.rb'), chdir: root)
      assert_includes output, "idempotent principal: -> { current_user&.id }\n"
      assert_equal 1, Dir[File.join(root, 'db/migrate/*')].size
    end
    OtherRecord.establish_connection('postgresql:///new_test')
    assert_equal [%w[idempotency], 201], [connection.select_values(PLACE), send_request.status]
  end

  private

  def connection = OtherRecord.connection

  def send_request(key = new_key)
    post(app: rack_app(connection_class: OtherRecord.name), key: key)
  end

  def dump = StringIO.new.tap { |stream| connection.create_schema_dumper({}).dump(stream) }.string

  def with_all_schemas
    previous = ActiveRecord.dump_schemas
    ActiveRecord.dump_schemas = :all
    yield
  ensure
    ActiveRecord.dump_schemas = previous
  end

  def new_database
    name = "install_#{SecureRandom.hex(4)}"
    OBSERVER.exec("CREATE DATABASE #{name}")
    OtherRecord.establish_connection("postgresql:///#{name}")
    connection
  end

  # Schema.define would use the database of the other tests, so this runs its block.
  def assert_same_after_loading
    text = dump
    target = new_database
    schema = ActiveRecord::Schema.new
    schema.define_singleton_method(:connection) { target }
    schema.suppress_messages { schema.instance_eval(text[/ do\n(.*)^end/m, 1]) }
    assert_equal [text, 201], [dump, send_request.status]
  end
end
