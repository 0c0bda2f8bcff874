openapi: 3.1.0
paths: {a: [b
