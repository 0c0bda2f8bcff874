openapi: 3.1.0
paths: &paths
  <<: *paths
