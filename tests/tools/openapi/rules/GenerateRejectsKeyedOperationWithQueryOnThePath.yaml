# Both parameters on the path; the key's name in lower case.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    parameters:
      - {name: dry_run, in: query, schema: {type: boolean}}
      - {name: idempotency-key, in: header, schema: {type: string}}
    delete:
      operationId: deleteOrders
      responses:
        "204":
          description: Gone.
          headers: {Idempotent-Replay: {schema: {type: string}}}
        "409": {description: A conflict.}
        "422": {description: Reused.}
