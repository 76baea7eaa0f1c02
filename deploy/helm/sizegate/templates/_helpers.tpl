{{- define "sizegate.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "sizegate.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 63 | trimSuffix "-" -}}
{{- else if contains (include "sizegate.name" .) .Release.Name -}}
{{- .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "sizegate.name" .) | trunc 63 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "sizegate.selector" -}}
app.kubernetes.io/name: {{ include "sizegate.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Converts a version to a label's value. Flux, for example, appends `+DIGEST` to a chart's version. */}}
{{- define "sizegate.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9]+$" (replace "+" "_" . | trunc 63) "" | quote }}
{{- end -}}

{{- define "sizegate.labels" -}}
helm.sh/chart: {{ include "sizegate.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{ include "sizegate.selector" . }}
app.kubernetes.io/version: {{ include "sizegate.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "sizegate.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "sizegate.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the control plane logs in with a token. */}}
{{- define "sizegate.usesToken" -}}
{{- $sasl := default dict ((.Values.config.cluster).admin).sasl -}}
{{- if pick $sasl "oauth" "token_file" "aws_msk_iam" -}}true{{- end -}}
{{- end -}}

{{/* sizegate.yaml: the keys generated from the values, overridden by .Values.config without its x- keys. */}}
{{- define "sizegate.config" -}}
{{- $cluster := dict "bootstrap_servers" .Values.bootstrapServers -}}
{{- if .Values.clusterTls.enabled -}}
{{- $tls := dict -}}
{{- if .Values.clusterTls.secret -}}
{{- $_ := set $tls "ca_file" "/etc/sizegate-cluster-tls/ca.crt" -}}
{{- if .Values.clusterTls.clientCertificate -}}
{{- $_ := set $tls "cert_file" "/etc/sizegate-cluster-tls/tls.crt" -}}
{{- $_ := set $tls "key_file" "/etc/sizegate-cluster-tls/tls.key" -}}
{{- end -}}
{{- end -}}
{{- $_ := set $cluster "tls" $tls -}}
{{- end -}}
{{- with .Values.adminSasl -}}
{{- if .mechanism -}}
{{- if include "sizegate.usesToken" $ -}}
{{- fail "adminSasl is a password login, but config.cluster.admin.sasl is a token login; remove one of them" -}}
{{- end -}}
{{- $sasl := dict "mechanism" .mechanism "username" .username "password_file" "/etc/sizegate-sasl/password" -}}
{{- $_ := set $cluster "admin" (dict "sasl" $sasl) -}}
{{- end -}}
{{- end -}}
{{- $listener := dict "bind" (printf "0.0.0.0:%d" (int .Values.listener.port)) -}}
{{- with .Values.listener.sni -}}
{{- if .bootstrap -}}
{{- $sni := dict "bootstrap" .bootstrap "node" .node -}}
{{- if .advertisedPort -}}{{- $_ := set $sni "advertised_port" (int .advertisedPort) -}}{{- end -}}
{{- $_ := set $listener "sni" $sni -}}
{{- end -}}
{{- end -}}
{{- if not .Values.listener.sni.bootstrap -}}
{{- $service := printf "%s.%s.svc" (include "sizegate.fullname" .) .Release.Namespace -}}
{{- $_ := set $listener "advertised_host" (default $service .Values.listener.advertisedHost) -}}
{{- $nodePorts := dict "first" (int .Values.listener.firstNodePort) -}}
{{- with include "sizegate.nodePortCount" . -}}
{{- $_ := set $nodePorts "count" (int .) -}}
{{- else -}}
{{- $_ := set $nodePorts "node_ids" (toString .Values.listener.nodeIds) -}}
{{- end -}}
{{- with include "sizegate.advertisedFirst" . -}}{{- $_ := set $nodePorts "advertised_first" (int .) -}}{{- end -}}
{{- $_ := set $listener "node_ports" $nodePorts -}}
{{- end -}}
{{- with .Values.listener.tls -}}
{{- if .secret -}}
{{- $tls := dict "cert_file" "/etc/sizegate-tls/tls.crt" "key_file" "/etc/sizegate-tls/tls.key" -}}
{{- if .clientCertificates -}}{{- $_ := set $tls "client_ca_file" "/etc/sizegate-tls/ca.crt" -}}{{- end -}}
{{- $_ := set $listener "tls" $tls -}}
{{- end -}}
{{- end -}}
{{- $made := dict "cluster" $cluster "listener" $listener "admin" (dict "bind" "0.0.0.0:9644" "peers" (list (printf "%s-metrics.%s.svc:%s" (include "sizegate.fullname" . | trunc 55) .Release.Namespace (include "sizegate.adminPort" .)))) -}}
{{- if (default dict .Values.adminToken).secret -}}
{{- $_ := set $made.admin "token_file" "/etc/sizegate-admin-token/token" -}}
{{- end -}}
{{- $config := deepCopy .Values.config -}}
{{- range keys $config }}{{ if hasPrefix "x-" . }}{{ $_ := unset $config . }}{{ end }}{{ end -}}
{{- toYaml (mustMergeOverwrite $made $config) -}}
{{- end -}}

{{/* Converts a sizegate size (512MiB, 1gb), a Kubernetes quantity (768Mi, 1G) or a number to bytes. Empty for anything else. */}}
{{- define "sizegate.bytes" -}}
{{- if kindIs "string" . -}}
{{- $units := dict "" 1 "k" 1000 "m" 1000000 "g" 1000000000 "ki" 1024 "mi" 1048576 "gi" 1073741824 -}}
{{- $number := regexFind "^[0-9]+([.][0-9]+)?" . -}}
{{- $unit := trimPrefix $number . | trim | lower | trimSuffix "b" -}}
{{- if and $number (hasKey $units $unit) -}}
{{- mulf (float64 $number) (float64 (get $units $unit)) | int64 -}}
{{- end -}}
{{- else -}}
{{- int64 . -}}
{{- end -}}
{{- end -}}

{{/* Bytes of config.memory.budget. Empty if it is not set, or is a ${VARIABLE}, which only the pod can resolve. */}}
{{- define "sizegate.budget" -}}
{{- $budget := (default dict .Values.config.memory).budget -}}
{{- if and $budget (not (contains "${" (toString $budget))) -}}
{{- include "sizegate.bytes" $budget | required (printf "config.memory.budget: %q is not a valid size; use a value such as 512MiB" (toString $budget)) -}}
{{- end -}}
{{- end -}}

{{/* The pod's default memory: config.memory.limit, or enough for the explicit or default budget. */}}
{{- define "sizegate.memory" -}}
{{- $budget := include "sizegate.budget" . | default 536870912 | int64 -}}
{{- $needed := add (mul $budget (ternary 1 2 (empty .Values.config.claim_check))) 268435456 -}}
{{- $bytes := include "sizegate.bytes" (default "" (default dict .Values.config.memory).limit) | default $needed | int64 -}}
{{- printf "%dMi" (div (add $bytes 1048575) 1048576) -}}
{{- end -}}

{{/* .Values.resources, with the memory filled in wherever it is neither given nor removed with null. */}}
{{- define "sizegate.resources" -}}
{{- $resources := deepCopy (default dict .Values.resources) -}}
{{- $needed := include "sizegate.memory" . -}}
{{- $limit := (default dict $resources.limits).memory -}}
{{- $budget := include "sizegate.budget" . -}}
{{- $limitBytes := include "sizegate.bytes" (default "" $limit) -}}
{{- if and $budget $limitBytes (lt (int64 $limitBytes) (add $budget 134217728)) -}}
{{- fail (printf "resources.limits.memory %v must be at least config.memory.budget plus 128 MiB; remove config.memory.budget, and sizegate derives it from the limit" $limit) -}}
{{- end -}}
{{- range $kind := list "limits" "requests" -}}
{{- $of := get $resources $kind -}}
{{- if not (kindIs "map" $of) -}}
{{- $_ := unset $resources $kind -}}
{{- else if and (hasKey $of "memory") (kindIs "invalid" $of.memory) -}}
{{- $_ := unset $of "memory" -}}
{{- else if not $of.memory -}}
{{- $_ := set $of "memory" (default $needed $limit) -}}
{{- end -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/* Takes [path, value]. Lists the keys below it whose value is a secret instead of a ${VARIABLE}. */}}
{{- define "sizegate.inlineSecrets" -}}
{{- $path := first . -}}
{{- $value := last . -}}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) -}}
{{- range $key, $item := $value }}{{ include "sizegate.inlineSecrets" (list (printf "%s.%v" $path $key) $item) }}{{ end -}}
{{- else if and (kindIs "string" $value) (not (contains "${" $value)) -}}
{{- if regexMatch "(password|secret|access_key|(account|master|sas|customer)_key(_base64)?|(session|bearer|sas)_token|[.]token)$" $path }} {{ $path }}{{ end -}}
{{- end -}}
{{- end -}}

