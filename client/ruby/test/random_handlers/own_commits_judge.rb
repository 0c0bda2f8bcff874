# Runs a program without the gem and with own commits, and compares the two.
module RandomHandlers
  class OwnCommitsJudge
    # runs is the number of times that the handler was called.
    Run = Struct.new(:ending, :seen, :rows, :hooks, :runs, keyword_init: true)
    MARKED = "SELECT FROM idempotency_keys WHERE key = $1 AND state = 'in_progress' " \
             'AND response_status = 101'.freeze

    # Without a key, a setting outside of a transaction has no effect. So it is with own commits.
    class PlainInterpreter < Interpreter
      private

      def do_set_local(action) = sql(SETTINGS.fetch(action['name']))
      def do_step(action) = run(action)

      # Otherwise it would race with the response. The handler gets the error of the thread.
      def do_unjoined_thread(action)
        thread = super.last
        thread.report_on_exception = false
        thread.join
        @threads
      end
    end

    def initialize(database, observer)
      @database = database
      @observer = observer
    end

    # Returns the fault, or nil.
    def difference(program)
      @database.prepare_for(program)
      key = Internal::Keys.random
      plain = send_request(program, nil)
      @database.take_rows
      first = send_request(program, key)
      again = send_request(program, key)
      @database.take_rows
      compare(plain, first) || compare_retry(first, again)
    end

    # The block arms an accident, and returns a lambda that ends it. The handler fails at its end,
    # so only the mark can stop the retry. Returns the fault, or nil.
    def fault_after_accident(program)
      @database.prepare_for(program)
      key = Internal::Keys.random
      failing = program.merge('actions' => [*program['actions'], { 'do' => 'raise' }])
      end_accident = yield
      first = send_request(failing, key)
      end_accident.call
      has_rows = first.rows.any? || @database.rows.any?
      is_marked = @observer.exec_params(MARKED, [key]).ntuples == 1
      again = send_request(program.merge('actions' => []), key)
      @database.take_rows
      return 'rows have no mark' if has_rows && !is_marked

      runs = is_marked ? 0 : 1
      "the retry ran #{again.runs} times, and the mark is #{is_marked}" if again.runs != runs
    end

    private

    def compare(plain, first)
      %i[ending seen rows hooks].each do |member|
        if first[member] != plain[member]
          return "#{member}: #{first[member]} in place of #{plain[member]}"
        end
      end
      nil
    end

    def compare_retry(first, again)
      return if first.ending.first == 429 # the handler has asked for the retry
      return 'a retry ran after a write' if again.runs.positive? && first.rows.any?

      has_responded = first.ending.first.is_a?(Integer)
      'a retry has another response' if again.ending != first.ending && has_responded
    end

    def send_request(program, key)
      handler = PlainInterpreter.new(program.merge('in_steps' => false))
      runs = 0
      counted = ->(env) { (runs += 1) && handler.call(env) }
      app = if key
              PgIdempotency.new(counted, principal: ->(_env) { 'random' }, atomic: false)
            else
              counted
            end
      ending = ending_of(app, key)
      finish(handler)
      Run.new(
        ending: ending, seen: handler.seen, hooks: handler.hooks, rows: @database.rows, runs: runs
      )
    end

    def ending_of(app, key)
      status, _headers, body = app.call(
        { 'REQUEST_METHOD' => 'POST', 'PATH_INFO' => '/', 'HTTP_IDEMPOTENCY_KEY' => key }
      )
      [status, body.to_enum(:each).to_a.join.b]
    rescue StandardError => e
      [e.class, Internal::Failure.of(e)&.sqlstate]
    end

    # A statement whose result nobody has read can still be running, and a lock can be left.
    def finish(handler)
      handler.finish
      Thing.connection_pool.connections.each do |adapter| # the gem has put the handler's back
        Internal::Compat::OwnCommits.peek_at_raw_connection(adapter)&.discard_results
      end
      if Thing.connection_pool.active_connection?
        Thing.connection.execute('SELECT pg_advisory_unlock_all()')
      end
    rescue ActiveRecord::ActiveRecordError, PG::Error
      nil # its connection was cut
    ensure
      Thing.connection_pool.release_connection
    end
  end
end
