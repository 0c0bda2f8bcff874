# Sends requests by the function in client/examples/languages, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
require_relative 'keyed_request'

conninfo, *requests = ARGV
connection = PG.connect(conninfo)
requests.each_slice(4) do |key, statement, status, path|
  attempts = 0
  request = { user: ENV.fetch('REQUEST_USER'), key: key, action: 'orders.create', method: 'POST', path: path, body: '{}' }
  response = begin
    keyed_request(connection, **request) do |transaction|
      transaction.exec("INSERT INTO orders VALUES ('ruby')")
      begin
        transaction.exec(statement) if (attempts += 1) == 1
      rescue PG::Error
        raise 'wrapped' if statement.include?('wrapped')
        raise unless statement.include?('caught')
      end
      type, body = status == '200' ? ['image/png', "\x00\xff".b] : ['application/json', '{"sku":"ruby"}']
      [Integer(status), { 'content-type' => type, 'Location' => '/thanks', 'Set-Cookie' => 'a=1' }, body]
    end
  rescue StandardError => e
    [500, {}, e.message.strip]
  end
  response[2] = response[2].unpack1('H*') if response[0] == 200
  puts [*response, attempts].join(' ')
  connection.exec("INSERT INTO log VALUES (#{response[0]})")
end
