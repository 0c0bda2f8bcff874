# Sends requests by the function in docs/languages.md, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
conninfo, *requests = ARGV
connection = PG.connect(conninfo)
requests.each_slice(4) do |key, statement, status, path|
  attempts = 0
  request = { principal: '01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa', key: key, action: 'orders.create', method: 'POST', path: path, body: '{}' }
  response = begin
    keyed_request(connection, **request) do
      connection.exec("INSERT INTO orders VALUES ('ruby')")
      connection.exec(statement) if (attempts += 1) == 1
      [Integer(status), '{"sku":"ruby"}']
    end
  rescue StandardError => e
    [500, {}, e.message.strip]
  end
  puts [*response, attempts].join(' ')
  connection.exec("INSERT INTO log VALUES (#{response[0]})")
end
