name: Bug report
description: Report incorrect behaviour, a crash or an error in the documentation
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Report vulnerabilities in a private security advisory, not here. See SECURITY.md.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Include exact sizes and sizegate's full error message, with its bracketed fields.
    validations:
      required: true
  - type: textarea
    id: reproduce
    attributes:
      label: Steps to reproduce
      description: Give a minimal configuration and describe what you sent. `/api/v1/config` shows the active configuration without secrets.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Output of sizegate --version
    validations:
      required: true
  - type: input
    id: kafka
    attributes:
      label: Kafka version
  - type: input
    id: client
    attributes:
      label: Client library, version and language
  - type: textarea
    id: log
    attributes:
      label: Log, /api/v1/refusals or output of sizegate explain
      description: These contain topic names, client ids, user names and addresses. Remove anything confidential.
      render: text
