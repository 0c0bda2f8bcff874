openapi: 4.0.0
info: {title: T, version: '1'}
paths: {}
