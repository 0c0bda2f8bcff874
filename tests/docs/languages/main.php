<?php
// Sends requests by the function in docs/languages.md, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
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
    $request = ['principal' => '01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa', 'key' => $key, 'action' => 'orders.create',
        'method' => 'POST', 'path' => $path, 'body' => '{}'];
    try {
        [$sent, $headers, $body] = keyed_request($connect, $request, function (PDO $db) use (&$attempts, $statement, $status) {
            $db->exec("INSERT INTO orders VALUES ('php')");
            if (++$attempts === 1) {
                $db->exec($statement);
            }
            return [(int) $status ?: throw new DomainException('no status'), '{"sku":"php"}'];
        });
    } catch (Exception $error) {
        [$sent, $headers, $body] = [500, [], strtok($error->getMessage(), "\n")];
    }
    echo $sent, ' ', json_encode($headers), ' ', $body, ' ', $attempts, "\n";
    $connect()->exec("INSERT INTO log VALUES ($sent)");
}
