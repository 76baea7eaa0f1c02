{{/* The ports on which sizegate listens, and those that it advertises. */}}

{{/* The port of config.admin.bind. The probes and Prometheus connect to it at the pod's address. */}}
{{- define "sizegate.adminPort" -}}
{{- $bind := (.Values.config.admin).bind | default ":9644" | toString -}}
{{- if regexMatch "^(127[.]|localhost:|\\[::1\\])" $bind -}}
{{- fail (printf "config.admin.bind: the probes cannot reach %s; use 0.0.0.0 or [::]" $bind) -}}
{{- end -}}
{{- regexFind ":[0-9]+$" $bind | default ":9644" | trimPrefix ":" -}}
{{- end -}}

{{/* Takes [root, a key of config.listener.node_ports, its chart value]. Returns the number that applies, or nothing. */}}
{{- define "sizegate.nodePortsSetting" -}}
{{- $key := index . 1 -}}
{{- $value := get (default dict ((first .).Values.config.listener).node_ports) $key | default (last .) -}}
{{- if $value -}}
{{- if lt (int $value) 1 -}}
{{- fail (printf "config.listener.node_ports.%s must be a positive number, because the chart derives the Service's ports from it" $key) -}}
{{- end -}}
{{- int $value -}}
{{- end -}}
{{- end -}}

{{- define "sizegate.nodePortCount" -}}
{{- include "sizegate.nodePortsSetting" (list . "count" .Values.listener.nodePortCount) -}}
{{- end -}}

{{- define "sizegate.advertisedFirst" -}}
{{- include "sizegate.nodePortsSetting" (list . "advertised_first" .Values.listener.advertisedFirstNodePort) -}}
{{- end -}}

{{/* The number of broker ports: nodePortCount, or else the number of IDs in nodeIds. For example, 0-9,1001-1003 has 13. */}}
{{- define "sizegate.brokers" -}}
{{- $count := 0 -}}
{{- range splitList "," (toString .Values.listener.nodeIds) -}}
{{- $ends := splitList "-" . -}}
{{- $count = add $count 1 (sub (int (last $ends)) (int (first $ends))) -}}
{{- end -}}
{{- include "sizegate.nodePortCount" . | default $count -}}
{{- end -}}

{{/* All ports of the listener, as JSON: {name: port}. */}}
{{- define "sizegate.ports" -}}
{{- $ports := dict "kafka" (int .Values.listener.port) -}}
{{- if not .Values.listener.sni.bootstrap -}}
{{- range $n := until (int (include "sizegate.brokers" .)) -}}
{{- $_ := set $ports (printf "broker-%d" $n) (add (int $.Values.listener.firstNodePort) $n) -}}
{{- end -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* Fails if the port settings contradict each other. */}}
{{- define "sizegate.validatePorts" -}}
{{- $listener := .Values.listener -}}
{{- $count := include "sizegate.nodePortCount" . -}}
{{- $advertised := include "sizegate.advertisedFirst" . | int -}}
{{- $bootstrapNodePort := int .Values.service.bootstrapNodePort -}}
{{- if and $bootstrapNodePort (eq .Values.service.type "ClusterIP") -}}
{{- fail "service.bootstrapNodePort requires service.type NodePort or LoadBalancer" -}}
{{- end -}}
{{- $boundPort := (.Values.config.listener).bind | default "" | toString | regexFind ":[0-9]+$" | trimPrefix ":" -}}
{{- if and $boundPort (ne (int $boundPort) (int $listener.port)) -}}
{{- fail (printf "the Service does not follow config.listener.bind; set listener.port to %s" $boundPort) -}}
{{- end -}}
{{- if or $count $advertised -}}
{{- if $listener.sni.bootstrap -}}
{{- fail "listener.sni serves all brokers on one port; remove listener.nodePortCount and listener.advertisedFirstNodePort, and use listener.sni.advertisedPort" -}}
{{- end -}}
{{- if pick (default dict (.Values.config.listener).node_ports) "first" "node_ids" -}}
{{- fail "the Service does not follow config.listener.node_ports.first and node_ids; use listener.firstNodePort and either listener.nodeIds or listener.nodePortCount" -}}
{{- end -}}
{{- $brokers := include "sizegate.brokers" . | int -}}
{{- $bound := dict "listener.port" $listener.port "the admin port" (include "sizegate.adminPort" .) -}}
{{- include "sizegate.validateRange" (list "listener.firstNodePort" (int $listener.firstNodePort) $brokers $bound) -}}
{{- if $advertised -}}
{{- $exposed := dict "listener.port" $listener.port -}}
{{- if eq .Values.service.type "NodePort" -}}
{{- $_ := set $exposed "service.bootstrapNodePort" $bootstrapNodePort -}}
{{- if not (or $listener.advertisedHost (.Values.config.listener).advertised_host) -}}
{{- fail "a NodePort Service with listener.advertisedFirstNodePort requires listener.advertisedHost, the name at which clients reach the nodes" -}}
{{- end -}}
{{- end -}}
{{- include "sizegate.validateRange" (list "listener.advertisedFirstNodePort" $advertised $brokers $exposed) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes [a value's name, first port, number of ports, {name: port}]. Fails if the range is too high or includes such a port. */}}
{{- define "sizegate.validateRange" -}}
{{- $first := index . 1 -}}
{{- $last := add $first (index . 2) -1 -}}
{{- $range := printf "the broker ports %d-%d" $first $last -}}
{{- if gt $last 65535 -}}
{{- fail (printf "%s exceed 65535; lower %s or use fewer ports" $range (first .)) -}}
{{- end -}}
{{- range $name, $port := last . -}}
{{- if and (ge (int $port) $first) (le (int $port) $last) -}}
{{- fail (printf "%s include %s (%d); change %s or use fewer ports" $range $name (int $port) (first $)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
