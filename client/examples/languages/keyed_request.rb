# Idempotency-Key for Ruby with pg. Copy this file.
#
# The function claims the request's key, runs your handler and stores the response in one
# transaction, so a failed request is safe to retry. Set up the database and your service's search
# path as docs/install.md says. Call the function only for a request with a key, because it runs the
# handler again after a conflict or a lost connection. Pass:
# - the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
# - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
# - your handler, which returns a status, headers with a Content-Type, and a body
#
# The handler writes through the transaction that it gets, and its status decides whether that
# commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
# or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500.
#
# Responses are stored in plain text, and docs/protocol.md says how to seal them. The request's body
# goes to PostgreSQL, so set log_parameter_max_length = 0 if you log all statements. This statement
# derives a key for a payment provider. Its key is the header, and its principal is
# current_setting('app.principal'), unless you set that yourself:
#
#     SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
require 'json'
require 'pg'

# Runs a request so that it takes effect once. It returns a status, headers and a body, as the block
# does. The block gets the connection.
def keyed_request(connection, **request, &handler)
  1.step do |attempt|
    return attempt_request(connection, **request, &handler)
  rescue StandardError => e
    raise if attempt == 4 || !(conflict?(e) || connection.status == PG::CONNECTION_BAD)

    sleep 0.01 * attempt
  ensure
    connection.reset if connection.status == PG::CONNECTION_BAD
    connection.exec('ROLLBACK') unless connection.transaction_status == PG::PQTRANS_IDLE
  end
end

def attempt_request(connection, user:, key:, action:, method:, path:, body:)
  row = ->(sql, *values) { connection.exec_params(sql, values).tuple(0) }
  fingerprint = row.call(<<~SQL, method, path, { value: body, format: 1 })['hex']
    SELECT encode(coalesce(sha256(f || convert_to(substring($2, '[?](.+)'), 'UTF8')), f), 'hex') AS hex
    FROM idempotency_fingerprint($1, split_part($2, '?', 1), $3::bytea) AS f
  SQL
  request = { user: user, key: key.b.encode('UTF-8', undef: :replace), action: action,
              fingerprint: fingerprint }
  open = lambda do |create_principal|
    row.call('SELECT * FROM idempotency_open($1)',
             JSON.generate({ **request, create_principal: create_principal }))
  end

  connection.exec('BEGIN')
  opened = open.call(true)
  if opened['next'] == 'commit_and_again'
    connection.exec('COMMIT AND CHAIN')
    opened = open.call(false)
  end
  if opened['next'] != 'run'
    return [opened['status'].to_i, JSON.parse(opened['headers']),
            connection.unescape_bytea(opened['body'] || '')]
  end

  connection.exec('SAVEPOINT idempotency_handler')
  status, headers, content = yield connection
  undone = status >= 400
  connection.exec('ROLLBACK TO idempotency_handler') if undone
  response = JSON.generate({ status: status, headers: headers, undone: undone })
  closed = row.call('SELECT * FROM idempotency_close($1, $2, $3)', opened['claim'], response,
                    { value: content, format: 1 })
  return [status, headers, content] if closed['next'] != 'commit'

  connection.exec('COMMIT')
  added = JSON.parse(closed['headers'])
  kept = headers.reject { |name, _| added.keys.any? { |other| other.casecmp?(name) } }
  [status, kept.merge(added), closed['body'] ? connection.unescape_bytea(closed['body']) : content]
end

def conflict?(error)
  case error
  when nil then false
  when PG::TRSerializationFailure, PG::TRDeadlockDetected, PG::LockNotAvailable then true
  else conflict?(error.cause)
  end
end
