# Each operationId says what its operation shows about merge keys.
openapi: 3.1.0
x-key: &key {name: Idempotency-Key, in: header, required: true}
x-write: &write
  parameters: [*key]
x-optional-write: &optional_write
  parameters: [{<<: *key, required: false}]
x-tagged: &tagged
  tags: [orders]
x-tagged-write: &tagged_write
  <<: [*tagged, *write]
paths:
  /operation:
    post:
      <<: *write
      operationId: inOperation
  /parameter:
    post:
      operationId: inParameter
      parameters:
        - required: false
          <<: *key
  /path:
    <<: *write
    post: {operationId: inPath}
  /own:
    post: {parameters: [], <<: *write, operationId: ownMemberWins}
  /list:
    post: {<<: [*optional_write, *write], operationId: firstSourceWins}
    put: {<<: [*tagged, *write], operationId: laterSourceAdds}
  /source:
    post: {<<: *tagged_write, operationId: inSource}
  /reference:
    post:
      operationId: behindReference
      parameters: [$ref: "#/x-tagged-write/parameters/0"]
  /quotes:
    post: {"<<": *write, operationId: inQuotes}
