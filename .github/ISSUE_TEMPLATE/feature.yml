name: Feature request
description: Describe something that you cannot do with sizegate
labels: [enhancement]
body:
  - type: textarea
    id: situation
    attributes:
      label: What are you trying to do?
      description: Describe the use case, including topics, sizes and clients. You do not need to propose a solution.
    validations:
      required: true
  - type: textarea
    id: today
    attributes:
      label: How do you do it today?
