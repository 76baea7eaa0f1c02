{{/* Lets the pod of `helm test` reach the brokers in a namespace that denies egress by default. */}}
{{- include "sizegate.jobNetworkPolicy" (list . "test" list) }}
