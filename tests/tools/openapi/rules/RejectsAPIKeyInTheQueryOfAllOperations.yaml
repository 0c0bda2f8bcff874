# An API key in the query of every operation.
openapi: 3.1.0
info: {title: T, version: '1'}
components:
  securitySchemes:
    token: {type: apiKey, in: query, name: api_key}
    login: {type: apiKey, in: header, name: X-Login}
security:
  - token: []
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
        "409": {description: A conflict.}
        "422": {description: Reused.}
