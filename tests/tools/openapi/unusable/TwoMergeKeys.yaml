openapi: 3.1.0
x-a: &a {/a: {}}
x-b: &b {/b: {}}
paths:
  <<: *a
  <<: *b
