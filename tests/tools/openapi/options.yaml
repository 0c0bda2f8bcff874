# Every option of x-idempotency. options.cpp checks the constants that are written for them.
openapi: 3.1.0
info: {title: T, version: '1'}
servers: [{url: /api/v1}]
x-idempotency: {header: X-Request-Key, ttl: 3600, body_limit: 100}
x-key: &key [{name: x-request-key, in: header, required: true}]
paths:
  /all:
    post:
      operationId: all
      parameters: *key
      x-idempotency: # in the reverse order of Operation
        final_statuses: [402, 423]
        atomic: false
        replay_cookies: [cart, theme]
        temporary_statuses: [409]
        binary: true
        allows_query: true
        ignored_fields: [/sent_at, /items/*/a~1b]
        ttl: 2592000
        in_steps: true
        redirects: false
        statement: "SELECT '\"\\n', '??/', '\u00e9\x01a'\n\t-- ???)"
        location: /elsewhere/{resource_id}
        body_limit: 5000000000
  /inherits:
    x-idempotency: {redirects: false, final_statuses: [402]}
    post: {operationId: inherits, parameters: *key}
    put:
      operationId: overrides
      parameters: *key
      x-body-limit: 200
      x-idempotency: {ttl: 0, redirects: true, final_statuses: []}
  /photos:
    post:
      operationId: upload
      x-idempotency: {upload: true}
      parameters: *key
      requestBody: {content: {image/jpeg: {}}}
      responses:
        '201':
          headers: {Location: {}}
          links: {self: {operationId: download, parameters: {name: '$response.body#/id'}}}
  /photos/{name}:
    get: {operationId: download}
