# The version in parts, in a schema within itself.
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
              schema: {$ref: "#/components/schemas/Tree"}
        "409": {description: A conflict.}
        "422": {description: Reused.}
components:
  schemas:
    Id: {type: object, properties: {id: {type: string}, version: {$ref: "#/components/schemas/Version"}}}
    Version: {type: integer}
    Tree:
      allOf:
        - {$ref: "#/components/schemas/Id"}
        - {required: [version], properties: {children: {type: array, items: {$ref: "#/components/schemas/Tree"}}}}
        - {$ref: "#/components/schemas/Tree"}
