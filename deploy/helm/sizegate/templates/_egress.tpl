{{/* The ports that a pod with sizegate's configuration connects to. */}}

{{/* Takes a list of strings. Returns the ports of the HTTP and HTTPS URLs among them, as a JSON list. */}}
{{- define "sizegate.urlPorts" -}}
{{- $ports := list -}}
{{- range toStrings . | sortAlpha -}}
{{- with regexFind "^https?://[^/?]+" . -}}
{{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" | default (ternary 80 443 (hasPrefix "http://" .)) -}}
{{- $ports = append $ports (int $port) -}}
{{- end -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* networkPolicy.storePorts, or else 443 and the ports of the stores' endpoints, as a JSON list. */}}
{{- define "sizegate.storePorts" -}}
{{- $ports := default list .Values.networkPolicy.storePorts -}}
{{- $claim := default dict .Values.config.claim_check -}}
{{- $isRemote := and $claim (not (hasPrefix "file://" (toString $claim.store))) -}}
{{- $isReferenceRemote := and $claim.reference_store (not (hasPrefix "file://" (toString $claim.reference_store))) -}}
{{- if and (not $ports) (or $isRemote $isReferenceRemote) -}}
{{- $urls := concat (values (default dict $claim.store_options)) (values (default dict $claim.reference_store_options)) -}}
{{- range .Values.env -}}
{{- if regexMatch "^(AWS|AZURE|GOOGLE)_.*(ENDPOINT|URL)" .name -}}{{- $urls = append $urls .value -}}{{- end -}}
{{- end -}}
{{- $ports = prepend (include "sizegate.urlPorts" $urls | fromJsonArray) (float64 443) -}}
{{- end -}}
{{- uniq $ports | toJson -}}
{{- end -}}

{{/* networkPolicy.loginPorts, or else the ports of the token endpoint or of AWS's credential services, as a JSON list. */}}
{{- define "sizegate.loginPorts" -}}
{{- $sasl := default dict ((.Values.config.cluster).admin).sasl -}}
{{- $ports := list -}}
{{- if $sasl.oauth -}}
{{- /* An endpoint that is a ${VARIABLE} is assumed to use HTTPS. */ -}}
{{- $ports = include "sizegate.urlPorts" (list $sasl.oauth.token_endpoint) | fromJsonArray | default (list 443) -}}
{{- else if hasKey $sasl "aws_msk_iam" -}}
{{- $urls := list -}}
{{- range .Values.env -}}
{{- if regexMatch "^AWS_(ENDPOINT_URL_STS|CONTAINER_CREDENTIALS_FULL_URI|EC2_METADATA_SERVICE_ENDPOINT)$" .name -}}
{{- $urls = append $urls .value -}}
{{- end -}}
{{- end -}}
{{- $ports = prepend (include "sizegate.urlPorts" $urls | fromJsonArray) (float64 443) -}}
{{- end -}}
{{- default $ports .Values.networkPolicy.loginPorts | uniq | toJson -}}
{{- end -}}

{{/* networkPolicy.brokerPorts and the ports of the control plane's own listener, as a JSON list. */}}
{{- define "sizegate.brokerPorts" -}}
{{- $ports := list -}}
{{- range .Values.networkPolicy.brokerPorts -}}{{- $ports = append $ports (int .) -}}{{- end -}}
{{- range ((.Values.config.cluster).admin).bootstrap_servers | join "," | splitList "," -}}
{{- with trim . | regexFind ":[0-9]+$" -}}{{- $ports = append $ports (trimPrefix ":" . | int) -}}{{- end -}}
{{- end -}}
{{- uniq $ports | toJson -}}
{{- end -}}

{{/* Takes a list of ports. Returns an egress rule for them. */}}
{{- define "sizegate.egressRule" -}}
- ports:
    {{- range . }}
    - {port: {{ . }}, protocol: TCP}
    {{- end }}
{{- end -}}

{{/* The egress rules that the replicas and the CronJob share. */}}
{{- define "sizegate.egress" -}}
{{ include "sizegate.egressRule" (include "sizegate.brokerPorts" . | fromJsonArray) }}
{{- with include "sizegate.storePorts" . | fromJsonArray }}
# The claim check's object store.
{{ include "sizegate.egressRule" . }}
{{- end }}
{{- with include "sizegate.loginPorts" . | fromJsonArray }}
# The source of the control plane's token.
{{ include "sizegate.egressRule" . }}
{{- end }}
{{- end -}}
