# Anchors and aliases.
openapi: 3.1.0
info: {title: T, version: '1'}
x-key: &key {name: Idempotency-Key, in: header, schema: {type: string}}
paths:
  /orders:
    post:
      operationId: a
      parameters: [*key]
      responses: &responses
        "200":
          description: Done.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
    patch:
      operationId: b
      parameters: [*key, {name: q, in: query, schema: {type: string}}]
      responses: *responses
