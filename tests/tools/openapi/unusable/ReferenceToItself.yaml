openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders: {$ref: '#/paths/~1orders'}
