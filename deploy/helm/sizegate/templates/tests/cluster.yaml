{{/* `helm test` checks the installed configuration against the Kafka cluster. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "sizegate.fullname" . | trunc 55 }}-test
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: check
      image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      # All findings are printed, but only errors fail the test.
      args: [check, --cluster, --fail-on, error]
      env:
        - {name: SIZEGATE_CONFIG, value: /etc/sizegate/sizegate.yaml}
        - {name: SIZEGATE__LISTENER__BIND, value: ""}
        - {name: SIZEGATE__ADMIN__BIND, value: ""}
        {{- with .Values.env }}{{ toYaml . | nindent 8 }}{{- end }}
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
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
        {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{- end }}
  volumes:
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
    {{- with .Values.extraVolumes }}{{ toYaml . | nindent 4 }}{{- end }}
