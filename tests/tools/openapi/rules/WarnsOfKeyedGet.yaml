# A key on GET.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    get:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      responses:
        "200":
          description: Read.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
