# No operation is keyed.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    get: {operationId: listOrders, responses: {"200": {description: Read.}}}
    post: {operationId: createOrder, responses: {"201": {description: Made.}}}
    delete: {operationId: deleteOrders, responses: {"204": {description: Gone.}}}
