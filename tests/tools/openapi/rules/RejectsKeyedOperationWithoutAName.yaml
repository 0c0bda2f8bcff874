# Neither x-authz-action nor operationId.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      responses:
        "201":
          description: Made.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
