# No Idempotent-Replay.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      responses:
        "201": {description: Made.}
        "409": {description: A conflict.}
        "422": {description: Reused.}
