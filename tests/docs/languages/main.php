<?php
// Sends requests by the function in client/examples/languages, on one connection. tests/docs/languages.sh says what the arguments are.
require __DIR__ . '/keyed_request.php';

$connect = function () use ($argv): PDO {
    static $db;
    try {
        $db?->query('SELECT 1');
    } catch (PDOException) {
        $db = null; // the connection is lost
    }
    return $db ??= new PDO("pgsql:$argv[1]");
};
foreach (array_chunk(array_slice($argv, 2), 4) as [$key, $statement, $status, $path]) {
    $attempts = 0;
    $request = ['user' => getenv('REQUEST_USER'), 'key' => $key, 'action' => 'orders.create',
        'method' => 'POST', 'path' => $path, 'body' => '{}'];
    try {
        [$sent, $headers, $body] = keyed_request($connect, $request, function (PDO $db) use (&$attempts, $statement, $status) {
            $db->exec("INSERT INTO orders VALUES ('php')");
            if (++$attempts === 1) {
                try {
                    $db->exec($statement);
                } catch (PDOException $error) {
                    if (!str_contains($statement, 'caught')) {
                        throw str_contains($statement, 'wrapped') ? new RuntimeException('wrapped', 0, $error) : $error;
                    }
                }
            }
            [$type, $content] = $status === '200' ? ['image/png', "\x00\xff"] : ['application/json', '{"sku":"php"}'];
            $headers = ['content-type' => $type, 'Location' => '/thanks', 'Set-Cookie' => 'a=1'];
            return [(int) $status ?: throw new DomainException('no status'), $headers, $content];
        });
    } catch (Exception $error) {
        [$sent, $headers, $body] = [500, [], strtok($error->getMessage(), "\n")];
    }
    echo $sent, ' ', json_encode($headers, JSON_UNESCAPED_SLASHES), ' ', $sent === 200 ? bin2hex($body) : $body, ' ', $attempts, "\n";
    $connect()->exec("INSERT INTO log VALUES ($sent)");
}
