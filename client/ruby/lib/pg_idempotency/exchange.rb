# The protocol of a request with a key. The HTTP rules are in the SQL functions idempotency_begin_request and idempotency_end_with_headers.
require 'json'
require 'pg_idempotency/failure'
require 'pg_idempotency/keys'
require 'pg_idempotency/log'
require 'pg_idempotency/response'
require 'pg_idempotency/transaction'

class PgIdempotency
  # A request and its response. Handlers find it as request.idempotency.
  class Exchange
    ATTEMPTS = 4
    FINGERPRINT = 'idempotency_fingerprint($5, $6, $7::bytea)'.freeze
    # The setting is for policies of row-level security. OFFSET 0 keeps the order, and calls each function once.
    BEGIN_REQUEST = <<~SQL.freeze
      SELECT (r).status, (r).headers::text, (r).body, idempotency_key_of_header($2)::text,
        extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval)
      FROM (SELECT set_config('app.principal', $1::uuid::text, true), idempotency_begin_request($1::uuid, $2, $3,
        CASE WHEN $8::bytea = '' THEN #{FINGERPRINT} ELSE sha256(#{FINGERPRINT} || $8::bytea) END, NULL, $4) AS r OFFSET 0) AS begun
    SQL
    END_REQUEST = 'SELECT stored::text, headers::text, body FROM idempotency_end_with_headers($1, $2, $3, $4, $5, headers => $6)'.freeze
    ADD_PRINCIPAL = 'INSERT INTO principals (id) VALUES ($1) ON CONFLICT DO NOTHING'.freeze
    SCHEMA = File.expand_path('../../schema.sql', __dir__)
    WARNED = Log::WARNED

    attr_reader :attempt

    def initialize(env, connection_class, create_principals)
      @env = env
      @log = Log.new(env)
      @connection_class = connection_class
      @create_principals = create_principals
      @attempt = 0
    end

    # A key for a call to another service, such as key('charge') for a payment provider. It is the same in every attempt and every retry of this
    # request. Without an Idempotency-Key it is a new one each time.
    def key(purpose)
      @stored_key ? Keys.derived(@principal, @stored_key, purpose) : SecureRandom.uuid
    end

    # The response has a secret that is shown only once. It is not stored. A retry gets a 409 that says so.
    def one_time_secret
      @secret = true
    end

    # The handler runs once, in the transactions that it opens.
    def respond_without_key
      yield
    rescue StandardError => e
      failure = Failure.of(e)
      raise unless failure&.lost?

      fail_with(failure, 500, 'outcome_unknown',
                'The connection to the database was lost. Check whether the request took effect before you send it again.').to_a
    end

    # Returns the response of the handler, or another one in its place. The handler runs again if the database asks for it.
    def respond(key, user_id, form, &handler)
      unless Keys.identifies?(user_id)
        raise TypeError, "#{route}: principal returned a #{user_id.class}, whose text does not identify a user. Return the id of the user."
      end

      @key = key
      @principal = Keys.principal(user_id)
      @has_field = !form.key.nil?
      bytes = [form.fingerprint || body, @env['QUERY_STRING'].to_s].map { |value| { value: value, format: 1 } }
      values = [@principal, key, action, correlation_id, @env['REQUEST_METHOD'], path, *bytes]
      request = @env.dup
      session = @env['rack.session']&.to_hash&.deep_dup
      until (response = run_once(values, &handler))
        sleep(rand * 0.02 * @attempt)
        restore(request, session)
      end
      response.to_a
    end

    # Once per route.
    def warn(text) = @log.warn(text)

    # Errors show it, and the environment has secrets.
    def inspect = "#<#{self.class} #{route}>"

    private

    def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
    def route = @log.route
    def action = "#{@env['REQUEST_METHOD']} #{@env['PATH_INFO']}"

    # As the client sent it, if the server tells.
    def path = (@env['REQUEST_URI'] || "#{@env['SCRIPT_NAME']}#{@env['PATH_INFO']}").partition('?').first
    def correlation_id = @correlation_id ||= @env['HTTP_CORRELATION_ID'] || @env['action_dispatch.request_id'] || SecureRandom.uuid

    def body
      input = @env['rack.input'] or return ''
      input.rewind
      input.read.tap { input.rewind }
    end

    # The handler starts with the request as the client sent it.
    def restore(request, session)
      @env.replace(request).delete_if { |name,| name.start_with?('rack.request.form', 'action_dispatch.request.') }
      @env['rack.input']&.rewind
      @env['rack.session'].tap(&:clear).update(session) unless session.nil? || @env['rack.session'].to_hash == session
    end

    # Returns nil to run everything again.
    def run_once(values, &handler)
      @attempt += 1
      @secret = false
      Transaction.open(@connection_class, @log) do |transaction|
        transaction.forget_prepared_statements if @had_stale_plan # this attempt may have another connection, with the same statements
        begin_request(transaction, values) || run(transaction, &handler)
      end
    rescue StandardError => e
      response_to(Failure.of(e) || raise)
    end

    # Returns nil to run the handler.
    def begin_request(transaction, values)
      status, headers, text, @stored_key, @idle_limit = transaction.begin(BEGIN_REQUEST, values)
      @begun = now
      reply(status, JSON.parse(headers), text) if status
    rescue PG::UndefinedFunction
      raise 'The functions in this database are missing, or older than the gem pg_idempotency. Run migrations/migrate up. ' \
            "For a new installation on a server without the extension, run psql -f #{SCHEMA}"
    end

    def run(transaction)
      response = transaction.lend { Response.new(*yield) }
      return refuse(transaction, response) if response.refusal?

      hint = 'so a retry could not get it. Send it in a GET, or ignore the key of this route.'
      raise TypeError, "#{route}: the response is #{response.flaw}, #{hint}" if response.flaw

      unless transaction.used?
        warn('ran no statement in its transaction. If it wrote to the database, it used another connection, and a retry can write again.')
      end
      @secret ? store_without_secret(transaction, response) : store(transaction, response)
    end

    # The work of the handler is rolled back. The key stays free, unless the response is stored.
    def refuse(transaction, response)
      raise transaction.failure.exception if transaction.failure&.temporary?

      if response.other_3xx? && transaction.undo_writes
        raise "#{route} responds with #{response.status} after a write, so nothing was committed. Redirect with 303 and a Location."
      end

      has_no_route = response.headers['X-Cascade'] == 'pass'
      return response if response.other_3xx? || has_no_route || response.flaw || @secret || transaction.failure

      store(transaction, response)
    end

    def store(transaction, response)
      values = [@principal, @key, response.status, response.text.presence, false, response.headers_as_json]
      stored, headers, text = transaction.end(response.refusal?, END_REQUEST, values)
      return response unless stored == 'true'

      transaction.commit
      response.amend(JSON.parse(headers), text)
    end

    # The secret can also be in a header. The server only needs to know that a redirect has a Location.
    def store_without_secret(transaction, response)
      stand_ins = response.redirect? ? { 'Location' => '/' } : {}
      stored, headers = transaction.end(false, END_REQUEST, [@principal, @key, response.status, nil, true, JSON.generate(stand_ins)])
      return response unless stored == 'true'

      transaction.commit
      response.amend(JSON.parse(headers).reject { |name,| response.headers.key?(name) }, response.text)
    end

    def response_to(failure)
      if failure.detail&.start_with?('{"status"') # from idempotency_begin_request
        return if failure.sqlstate == '23503' && add_principal

        return reply(*JSON.parse(failure.detail).values_at('status', 'headers', 'body'))
      end
      raise failure.exception if !failure.temporary? || idled?(failure)

      @had_stale_plan ||= failure.stale_plan?
      # After a lost COMMIT, idempotency_begin_request knows whether it happened.
      return if @attempt < ATTEMPTS

      fail_with(failure, 503, 'service_unavailable', 'The server is busy. Retry later.').tap { |response| response.headers['Retry-After'] = '1' }
    end

    def fail_with(failure, status, code, detail)
      @log.error("#{code} #{Log.printable(failure.exception.message)} (Correlation-Id #{Log.printable(correlation_id)})")
      title = Rack::Utils::HTTP_STATUS_CODES[status]
      document = { type: 'about:blank', title: title, status: status, detail: detail, code: code, correlation_id: correlation_id }
      reply(status, { 'Content-Type' => 'application/problem+json' }, JSON.generate(document))
    end

    # Whether idle_in_transaction_session_timeout has ended the connection. The driver does not say so. The handler would wait too long again.
    def idled?(failure)
      return false unless failure.lost? && @idle_limit.to_f.positive? && now - @begun > @idle_limit.to_f

      warn('lost its connection, because it waited for something else for longer than idle_in_transaction_session_timeout.')
      true
    end

    # Adds the row that the keys of a new user refer to. Returns whether that was possible.
    def add_principal
      return if !@create_principals || @added

      @added = true
      @attempt -= 1 # the handler has not run
      @connection_class.connection_pool.with_connection { |connection| connection.exec_query(ADD_PRINCIPAL, 'Idempotency', [@principal]) }
    rescue ActiveRecord::StatementInvalid => e
      @log.error("cannot add a row to the table principals: #{e.message}")
      nil
    end

    # A response that does not come from the handler. A browser gets a page if it sent a form.
    def reply(status, headers, text)
      page = Form.page(JSON.parse(text)['code']) if @has_field && !headers.key?('Idempotent-Replay')
      headers['Content-Type'] = 'text/html; charset=utf-8' if page
      text = page || text
      @env['rack.session.options'][:skip] = true if @env['rack.session.options'] # else its cookie could replace that of the first response
      Response.new(status, {}, []).amend(headers, text)
    end
  end
end
