# A query parameter on a keyed operation.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
        - {name: dry_run, in: query, schema: {type: boolean}}
      responses:
        "201":
          description: Made.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
