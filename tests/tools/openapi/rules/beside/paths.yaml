# Referred to by ../AcceptsReferencesIntoFilesBeside.yaml.
orders/all:
  post:
    operationId: createOrder
    parameters:
      - {$ref: "../beside/parameters.json#/key"}
      - {name: dry_run, in: query, schema: {type: boolean}}
    responses:
      "201":
        description: Made.
        headers: {Idempotent-Replay: {schema: {type: string}}}
      "409": {description: A conflict.}
      "422": {description: Reused.}
