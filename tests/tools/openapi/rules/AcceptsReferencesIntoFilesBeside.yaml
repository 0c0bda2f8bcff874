# A path item in another file, whose references count from there.
openapi: 3.1.0
info: {title: T, version: '1'}
paths:
  /orders: {$ref: "beside/paths.yaml#/orders~1all"}
