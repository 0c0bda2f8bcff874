openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders:
    get: {parameters: [{$ref: "#/components/parameters/A"}], responses: {}}
components:
  parameters:
    A: {$ref: "#/components/parameters/B"}
    B: {$ref: "#/components/parameters/A"}
