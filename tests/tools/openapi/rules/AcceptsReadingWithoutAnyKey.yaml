# No operation writes, so none needs a key.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    get: {operationId: listOrders, responses: {"200": {description: Read.}}}
