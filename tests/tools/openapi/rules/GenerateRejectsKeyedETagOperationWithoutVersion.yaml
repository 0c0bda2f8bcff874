# The version is there, but not required.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      responses:
        "200":
          description: Made.
          headers:
            Idempotent-Replay: {schema: {type: string}}
            etag: {schema: {type: string}}
          content:
            application/json:
              schema: {type: object, properties: {version: {type: integer}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
