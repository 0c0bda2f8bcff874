# A success that is no JSON.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      responses:
        "201":
          description: Made.
          headers: {Idempotent-Replay: {schema: {type: string}}}
          content:
            application/json; charset=utf-8: {schema: {type: object}}
            text/plain: {schema: {type: string}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
