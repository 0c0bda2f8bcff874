# Runs a program on Active Record, as a Rack application.
module RandomHandlers
  class Interpreter
    class Planned < StandardError; end

    SETTINGS = {
      'flag' => "SET LOCAL app.flag = 'on'",
      'role' => 'SET LOCAL ROLE clerk',
      'search_path' => 'SET LOCAL search_path = pg_catalog, public',
      'set_config' => "SELECT set_config('app.flag', 'also on', true)"
    }.freeze
    SHOW = "SELECT concat(current_user, current_setting('search_path'), " \
           "current_setting('app.flag', true))".freeze
    JSON_TYPE = { 'content-type' => 'application/json' }.freeze
    RESPONSES = {
      'json' => [201, JSON_TYPE, ['[1]']],
      'page' => [200, { 'content-type' => 'text/html' }, ['<p>Thanks']],
      'binary' => [200, { 'content-type' => 'image/png' }, ["\xff\0".b]],
      'stream' => [200, { 'content-type' => 'text/plain' }, %w[one two three].each],
      'empty' => [204, {}, []],
      'see_other' => [303, { 'location' => '/thanks' }, []],
      'temporary_redirect' => [307, { 'location' => '/thanks' }, []],
      'conflict' => [409, JSON_TYPE, ['[2]']],
      'busy' => [429, JSON_TYPE, ['[3]']]
    }.freeze

    # The values that the last run has read, and the errors that it has rescued.
    attr_reader :seen

    # The hooks that have run.
    attr_reader :hooks

    # The block is called after each step of a run without the gem.
    def initialize(program, &after_step)
      @program = program
      @after_step = after_step
      @seen = []
      @hooks = []
      @threads = []
      @has_settings = false
    end

    def call(env)
      @idempotency = env['idempotency']
      @seen = []
      @idempotency&.in_steps if @program['in_steps']
      run(@program)
      status, headers, body = RESPONSES.fetch(@program['response'])
      [status, headers.dup, body]
    end

    # Waits for the work that the handler has left behind.
    def finish
      @threads.each(&:join)
      end_request if Thing.connection_pool.active_connection?
    end

    private

    def run(parent) = parent['actions'].each { |action| send("do_#{action['do']}", action) }
    def sql(text) = Thing.connection.execute(text)
    def raw = Thing.connection.raw_connection
    def insert(name) = "INSERT INTO things (name) VALUES ('#{name}')"

    def do_create(action) = Thing.create!(name: action['name'])
    def do_audited(action) = Thing.create!(name: action['name'], is_audited: true)
    def do_insert(action) = sql(insert(action['name']))
    def do_update(action) = Thing.where(name: action['name']).update_all(name: action['other'])
    def do_delete(action) = Thing.where(name: action['name']).delete_all
    def do_read(_action) = @seen << Thing.order(:name).pluck(:name)
    def do_link(action) = Note.create!(name: "link to #{action['name']}", thing: action['name'])
    def do_two_statements(action) = sql("#{insert(action['name'])}; #{insert(action['other'])}")
    def do_many(_action) = 70.times { sql("INSERT INTO notes (name) VALUES ('many')") }
    def do_show(_action) = @seen << Thing.connection.select_value(SHOW)
    def do_fail(_action) = sql('SELECT 1 / 0')
    def do_fail_in_driver(_action) = raw.exec_params('SELECT $1', 'not an array')
    def do_raise(_action) = raise(Planned)
    def do_serializable(action) = Thing.transaction(isolation: :serializable) { do_insert(action) }
    def do_thread(action) = do_unjoined_thread(action).last.join

    # Outside of a transaction it lasts for the request or the step. Without the gem, a setting of
    # the session stands for that.
    def do_set_local(action)
      text = SETTINGS.fetch(action['name'])
      return sql(text) if @idempotency || Thing.connection.transaction_open?

      sql(text.sub('SET LOCAL', 'SET').sub('true', 'false'))
      @has_settings = true
    end

    def end_request
      raw.discard_results
      sql('RESET ROLE; RESET search_path; RESET app.flag') if @has_settings
      @has_settings = false
    end

    def do_sql_commit(action)
      sql("BEGIN; #{insert(action['name'])} ON CONFLICT DO NOTHING; COMMIT")
    end

    def do_hook(action)
      Thing.create!(name: action['name'], hook: -> { @hooks << action['name'] })
    end

    def do_copy(action)
      driver = raw
      driver.copy_data('COPY things (name) FROM STDIN') do
        driver.put_copy_data("#{action['name']}\n#{action['other']}\n")
      end
    end

    def do_unread(action)
      raw.discard_results
      raw.send_query(insert(action['name']))
    end

    def do_asynchronous(action)
      driver = raw
      do_unread(action)
      driver.get_last_result
    end

    def do_cursor(_action)
      sql('DECLARE names CURSOR FOR SELECT name FROM things ORDER BY name')
      @seen << sql('FETCH names').values
    end

    # Another thread has another connection, so its table has nothing that the handler locks.
    def do_unjoined_thread(action)
      statement = "INSERT INTO elsewhere VALUES ('#{action['name']}') ON CONFLICT DO NOTHING"
      @threads << Thread.new do
        Thing.connection_pool.with_connection { |connection| connection.execute(statement) }
      end
    end

    def do_conflict(_action) = sql('DO $$ BEGIN RAISE serialization_failure; END $$')

    def do_rescue(action)
      run(action)
    rescue StandardError => e
      @seen << e.class.name
    end

    def do_transaction(action) = Thing.transaction { run(action) }
    def do_new_transaction(action) = Thing.transaction(requires_new: true) { run(action) }
    def do_isolated(action) = Thing.transaction(isolation: :read_committed) { run(action) }

    def do_rollback(action)
      Thing.transaction(requires_new: true) do
        run(action)
        raise ActiveRecord::Rollback
      end
    end

    def do_savepoint(action)
      sql(%(SAVEPOINT "#{action['name']}"))
      run(action)
      sql(%(RELEASE "#{action['name']}"))
    end

    def do_undone_savepoint(action)
      sql(%(SAVEPOINT "#{action['name']}"))
      do_rescue(action)
      sql(%(ROLLBACK TO "#{action['name']}"))
    end

    def do_locked(action)
      sql('SELECT pg_advisory_lock(7)')
      run(action)
    ensure
      sql('SELECT pg_advisory_unlock(7)')
    end

    def do_step(action)
      return @idempotency.step(action['name']) { run(action).size } if @idempotency

      run(action)
      end_request
      Thing.connection_pool.release_connection # as a step of the gem does
      @after_step.call(self)
    end
  end
end
