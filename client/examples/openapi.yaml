# The API of the orders server, exactly. x-authz-action names the operation, x-body-limit its largest request body in bytes.
openapi: 3.1.0
info:
  title: Orders
  version: 1.0.0
  summary: A small service that shows idempotent writes.
  license:
    name: PostgreSQL License
    identifier: PostgreSQL
servers:
  - url: http://127.0.0.1:8080/api/v1
x-idempotency:
  redirects: false # the contract of this API rolls back after every 3xx
security:
  - principal: []
paths:
  /health:
    servers:
      - url: http://127.0.0.1:8080
    get:
      operationId: health
      summary: Whether the server runs
      security: []
      responses:
        "200":
          description: It does.
          content:
            application/json:
              schema:
                type: object
                required: [status]
                properties:
                  status: {type: string, const: ok}
  /orders:
    get:
      operationId: listOrders
      x-authz-action: orders.list
      summary: All orders of the caller, the oldest first
      responses:
        "200":
          description: The orders.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
          content:
            application/json:
              schema:
                type: object
                required: [orders]
                properties:
                  orders:
                    type: array
                    items: {$ref: "#/components/schemas/Order"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: createOrder
      x-authz-action: orders.create
      x-body-limit: 1048576
      summary: Create an order
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - {$ref: "#/components/parameters/DemoBehaviour"}
      requestBody: {$ref: "#/components/requestBodies/Order"}
      responses:
        "201":
          description: The new order.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
            ETag: {$ref: "#/components/headers/ETag"}
            Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Order"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "422": {$ref: "#/components/responses/KeyReuse"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /orders/{id}:
    parameters:
      - name: id
        in: path
        required: true
        schema: {type: string, format: uuid}
    put:
      operationId: replaceOrder
      x-authz-action: orders.replace
      x-body-limit: 1048576
      summary: Replace an order of a known version
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - name: If-Match
          in: header
          required: true
          description: The order's ETag, or * for any version.
          schema: {type: string}
      requestBody: {$ref: "#/components/requestBodies/Order"}
      responses:
        "200":
          description: The order with its new version.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
            ETag: {$ref: "#/components/headers/ETag"}
            Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Order"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "404": {$ref: "#/components/responses/Problem"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/Problem"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "422": {$ref: "#/components/responses/KeyReuse"}
        "428": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteOrder
      x-authz-action: orders.delete
      x-body-limit: 1048576
      summary: Delete an order
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
      responses:
        "204":
          description: It is gone.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
            Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "404": {$ref: "#/components/responses/Problem"}
        "409": {$ref: "#/components/responses/Conflict"}
        "422": {$ref: "#/components/responses/KeyReuse"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /tokens:
    post:
      operationId: createToken
      x-authz-action: tokens.create
      x-body-limit: 1048576
      summary: Create a token; its secret is shown once
      description: A retry gets a 409 conflict with reason one_time_secret.
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
      responses:
        "201":
          description: The token with its secret.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
            Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
          content:
            application/json:
              schema:
                type: object
                required: [id, secret]
                properties:
                  id: {type: string, format: uuid}
                  secret: {type: string}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "409": {$ref: "#/components/responses/Conflict"}
        "422": {$ref: "#/components/responses/KeyReuse"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /notes:
    post:
      operationId: createNote
      x-authz-action: notes.create
      x-body-limit: 1048576
      summary: Create a note; not keyed, the header Idempotency-Key has no effect
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [text]
              properties:
                text: {type: string}
      responses:
        "201":
          description: The new note.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
          content:
            application/json:
              schema:
                type: object
                required: [id, text]
                properties:
                  id: {type: string, format: uuid}
                  text: {type: string}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /batch:
    post:
      operationId: runBatch
      x-authz-action: batch.run
      x-body-limit: 1048576
      summary: Run the requests of an outbox in order; each has its own key, and commits by itself
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: array
              maxItems: 100
              items:
                type: object
                required: [key, method, path]
                properties:
                  key: {type: string, format: uuid}
                  method: {type: string}
                  path: {type: string}
                  if_match: {type: string}
                  body: {type: object}
      responses:
        "200":
          description: The response to each item. After a 5xx or a timeout, send the whole batch again.
          headers:
            Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
          content:
            application/json:
              schema:
                type: array
                items:
                  type: object
                  required: [status, replay]
                  properties:
                    status: {type: integer}
                    replay: {type: boolean}
                    body: {type: object}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "413": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Unavailable"}
components:
  securitySchemes:
    principal:
      type: http
      scheme: bearer
      bearerFormat: the principal's UUID
  parameters:
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      required: false
      description: A UUIDv7, bare or in double quotes; new for each operation, the same for each retry of it.
      schema: {type: string, format: uuid}
    DemoBehaviour:
      name: Demo-Behaviour
      in: header
      required: false
      description: Only with --demo. sleep=MS, lock=N, status=NNN, error=40001, error=40P01, error=55P03 or error=once.
      schema: {type: string}
  headers:
    CorrelationId:
      description: The request's Correlation-Id, or one made for it.
      schema: {type: string}
    ETag:
      description: The order's version in double quotes.
      schema: {type: string}
    IdempotentReplay:
      description: "true when this is the stored response of an earlier request with the same key."
      schema: {type: string, const: "true"}
  requestBodies:
    Order:
      required: true
      content:
        application/json:
          schema:
            type: object
            required: [sku, quantity]
            properties:
              sku: {type: string, minLength: 1}
              quantity: {type: integer, minimum: 1, maximum: 2147483647}
  responses:
    Problem:
      description: What is wrong with the request.
      headers:
        Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
        Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
    Unauthorized:
      description: No principal, or an unknown one. Never stored.
      headers:
        Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
    Conflict:
      description: A conflict of the operation (stored), or request_in_progress (not stored).
      headers:
        Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
        Idempotent-Replay: {$ref: "#/components/headers/IdempotentReplay"}
        Retry-After:
          description: Seconds to wait, with request_in_progress.
          schema: {type: integer}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
    KeyReuse:
      description: The key belongs to another request.
      headers:
        Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
    Unavailable:
      description: Not just now. Never stored. Retry with the same key.
      headers:
        Correlation-Id: {$ref: "#/components/headers/CorrelationId"}
        Retry-After:
          description: Seconds to wait.
          schema: {type: integer}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
  schemas:
    Order:
      type: object
      required: [id, version, sku, quantity]
      properties:
        id: {type: string, format: uuid}
        version: {type: integer, minimum: 1}
        sku: {type: string}
        quantity: {type: integer, minimum: 1}
    Problem:
      description: RFC 9457.
      type: object
      required: [type, title, status, detail, code, correlation_id]
      properties:
        type: {type: string}
        title: {type: string}
        status: {type: integer}
        detail: {type: string}
        code: {type: string}
        correlation_id: {type: string}
        reason: {type: string}
        hint: {type: string}
        errors:
          type: array
          items:
            type: object
            required: [pointer, code, detail]
            properties:
              pointer: {type: string}
              code: {type: string}
              detail: {type: string}
