name: Client compatibility
description: Report a client that handles refusals differently than docs/compatibility.md describes
labels: [client]
body:
  - type: input
    id: client
    attributes:
      label: Client library, version and language
    validations:
      required: true
  - type: textarea
    id: settings
    attributes:
      label: Non-default client settings
  - type: textarea
    id: seen
    attributes:
      label: What happened to the refused record, the rest of its batch and the next send?
      description: Does the same happen when the broker refuses the batch, without sizegate?
    validations:
      required: true
