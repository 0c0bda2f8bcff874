# An operation with a key, a query and a +json body, for the file commands.
openapi: 3.1.0
paths:
  /payments:
    patch:
      operationId: changePayment
      parameters: [{name: expand, in: query}, {name: Idempotency-Key, in: header}]
      requestBody:
        content: {application/merge-patch+json: {schema: {type: object}}}
