{{/* The parts of a pod that the replicas, the CronJob and the hooks share. */}}

{{- define "sizegate.image" -}}
{{- $image := .Values.image -}}
"{{ $image.repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}"
{{- end -}}

{{/* Takes [defaults, overrides]. An override of null removes its key. */}}
{{- define "sizegate.overridden" -}}
{{- $result := first . -}}
{{- range $key, $value := default dict (last .) -}}
{{- $_ := set $result $key $value -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end -}}

{{- define "sizegate.podSecurityContext" -}}
{{- $defaults := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- include "sizegate.overridden" (list $defaults .Values.podSecurityContext) -}}
{{- end -}}

{{- define "sizegate.env" -}}
- {name: SIZEGATE_CONFIG, value: /etc/sizegate/sizegate.yaml}
# The image sets these two variables. Empty values unset them, so that the configuration file applies.
- {name: SIZEGATE__LISTENER__BIND, value: ""}
- {name: SIZEGATE__ADMIN__BIND, value: ""}
{{- with .Values.env }}{{ toYaml . | nindent 0 }}{{- end }}
{{- end -}}

{{- define "sizegate.containerSecurityContext" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "sizegate.overridden" (list $defaults .Values.securityContext) -}}
{{- end -}}

{{- define "sizegate.volumeMounts" -}}
- {name: config, mountPath: /etc/sizegate, readOnly: true}
{{- if .Values.listener.tls.secret }}
- {name: tls, mountPath: /etc/sizegate-tls, readOnly: true}
{{- end }}
{{- if and .Values.clusterTls.enabled .Values.clusterTls.secret }}
- {name: cluster-tls, mountPath: /etc/sizegate-cluster-tls, readOnly: true}
{{- end }}
{{- if .Values.adminSasl.mechanism }}
- {name: sasl, mountPath: /etc/sizegate-sasl, readOnly: true}
{{- end }}
{{- if (default dict .Values.adminToken).secret }}
- {name: admin-token, mountPath: /etc/sizegate-admin-token, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 0 }}{{- end }}
{{- end -}}

{{- define "sizegate.volumes" -}}
- name: config
  configMap: {name: {{ with .configMap }}{{ . }}{{ else }}{{ include "sizegate.configMapName" . }}{{ end }}}
{{- with .Values.listener.tls.secret }}
- name: tls
  secret: {secretName: {{ . }}, defaultMode: 288}
{{- end }}
{{- if and .Values.clusterTls.enabled .Values.clusterTls.secret }}
- name: cluster-tls
  secret: {secretName: {{ .Values.clusterTls.secret }}, defaultMode: 288}
{{- end }}
{{- if .Values.adminSasl.mechanism }}
- name: sasl
  secret: {secretName: {{ required "adminSasl.secret is required when adminSasl.mechanism is set" .Values.adminSasl.secret }}, defaultMode: 288}
{{- end }}
{{- with (default dict .Values.adminToken).secret }}
- name: admin-token
  secret: {secretName: {{ . }}, defaultMode: 288}
{{- end }}
{{- with .Values.extraVolumes }}{{ toYaml . | nindent 0 }}{{- end }}
{{- end -}}
