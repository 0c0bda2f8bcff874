# A second media type of the request body.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    post:
      operationId: createOrder
      parameters:
        - {name: Idempotency-Key, in: header, schema: {type: string}}
      requestBody:
        content:
          application/json: {schema: {type: object}}
          application/xml: {schema: {type: object}}
      responses:
        "201":
          description: Made.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
