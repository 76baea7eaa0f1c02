apiVersion: v2
name: sizegate
description: A Kafka proxy that enforces message size policy and explains every refusal
type: application
version: 0.22.0
appVersion: "0.22.0"
kubeVersion: ">=1.30.0-0"
keywords: [kafka, proxy]
annotations:
  licenses: Apache-2.0
