{{/* The parts of a pod that the replicas, the CronJob and the test share. */}}

{{- define "sizegate.podSecurityContext" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- define "sizegate.env" -}}
- {name: SIZEGATE_CONFIG, value: /etc/sizegate/sizegate.yaml}
# The image sets these two variables. Empty values unset them, so that the configuration file applies.
- {name: SIZEGATE__LISTENER__BIND, value: ""}
- {name: SIZEGATE__ADMIN__BIND, value: ""}
{{- with .Values.env }}{{ toYaml . | nindent 0 }}{{- end }}
{{- end -}}

{{- define "sizegate.containerSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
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
  configMap: {name: {{ include "sizegate.fullname" . }}}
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
