<?php
// Idempotency-Key for PHP 8 with PDO. Copy this file.
//
// The function claims the request's key, runs your handler and stores the response in one
// transaction, so a failed request is safe to retry. Set up the database and your service's search
// path as docs/install.md says. Call the function only for a request with a key, because it runs
// the handler again after a conflict or a lost connection. Pass:
// - the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
// - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
// - your handler, which returns a status, headers with a Content-Type, and a body
//
// The handler writes through the transaction that it gets, and its status decides whether that
// commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
// or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500.
// $connect is called for each attempt, and may return the same connection until that is lost.
//
// Responses are stored in plain text, and docs/protocol.md says how to seal them. The request's
// body goes to PostgreSQL, so set log_parameter_max_length = 0 if you log all statements. This
// statement derives a key for a payment provider. Its key is the header, and its principal is
// current_setting('app.principal'), unless you set that yourself:
//
//     SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')

/**
 * Runs a request so that it takes effect once. It returns [status, headers, body], as
 * $handler($db) does.
 */
function keyed_request(callable $connect, array $request, callable $handler): array
{
    for ($attempt = 1; ; $attempt++) {
        $db = $connect();
        try {
            return attempt_request($db, $request, $handler);
        } catch (Exception $error) {
            if ($attempt === 4 || !is_temporary($error)) {
                throw $error;
            }
        } finally {
            try {
                $db->inTransaction() && $db->rollBack();
            } catch (PDOException) {
                // The connection is lost.
            }
        }
        usleep(10_000 * $attempt);
    }
}

function attempt_request(PDO $db, array $r, callable $handler): array
{
    $row = function (string $sql, array $values) use ($db): object {
        $statement = $db->prepare($sql);
        $statement->execute($values);
        return $statement->fetchObject();
    };
    $fingerprint = $row(
        "SELECT encode(
          coalesce(sha256(f || convert_to(substring(:path, '[?](.+)'), 'UTF8')), f), 'hex') AS hex
        FROM idempotency_fingerprint(:method, split_part(:path, '?', 1), decode(:body, 'hex')) f",
        ['method' => $r['method'], 'path' => $r['path'], 'body' => bin2hex($r['body'])],
    )->hex;
    $request = [
        'user' => $r['user'],
        'key' => $r['key'],
        'action' => $r['action'],
        'fingerprint' => $fingerprint,
    ];
    $open = fn (bool $create) => $row(
        "SELECT next, status, headers, encode(body, 'hex') AS body, claim FROM idempotency_open(?)",
        [json_encode($request + ['create_principal' => $create], JSON_INVALID_UTF8_SUBSTITUTE)],
    );

    $db->beginTransaction();
    $opened = $open(true);
    if ($opened->next === 'commit_and_again') {
        $db->exec('COMMIT AND CHAIN');
        $opened = $open(false);
    }
    if ($opened->next !== 'run') {
        return [$opened->status, json_decode($opened->headers, true), hex2bin($opened->body ?? '')];
    }

    $db->exec('SAVEPOINT idempotency_handler');
    [$status, $headers, $body] = $handler($db);
    $undone = $status >= 400;
    if ($undone) {
        $db->exec('ROLLBACK TO idempotency_handler');
    }
    $response = ['status' => $status, 'headers' => (object) $headers, 'undone' => $undone];
    $closed = $row(
        "SELECT next, headers, encode(body, 'hex') AS body
        FROM idempotency_close(?, ?, decode(?, 'hex'))",
        [$opened->claim, json_encode($response, JSON_THROW_ON_ERROR), bin2hex($body)],
    );
    if ($closed->next !== 'commit') {
        return [$status, $headers, $body];
    }
    $db->commit();
    $added = json_decode($closed->headers, true);
    $headers = array_diff_ukey($headers, $added, 'strcasecmp') + $added;
    return [$status, $headers, $closed->body === null ? $body : hex2bin($closed->body)];
}

function is_temporary(?Throwable $error): bool
{
    if ($error instanceof PDOException && isset($error->errorInfo[0])) {
        // HY000 is a lost connection.
        return preg_match('/^(40001|40P01|55P03|08|57P|HY000)/', $error->errorInfo[0]);
    }
    return $error !== null && is_temporary($error->getPrevious());
}
