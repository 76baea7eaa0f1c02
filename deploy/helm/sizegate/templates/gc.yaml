{{- if (.Values.gc).enabled }}
{{- include "sizegate.validateGc" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "sizegate.gcName" . }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: gc
spec:
  schedule: {{ required "gc.schedule is required when gc.enabled is set" .Values.gc.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- with .Values.gc.activeDeadlineSeconds }}
      activeDeadlineSeconds: {{ int64 . }}
      {{- end }}
      backoffLimit: 0
      # Ignore starts another pod instead of failing the Job.
      podFailurePolicy:
        rules:
          # The run reached its limit of objects, and the next one continues.
          - action: Ignore
            onExitCodes: {containerName: gc, operator: In, values: [1]}
          - action: Ignore
            onPodConditions: [{type: DisruptionTarget, status: "True"}]
      template:
        metadata:
          labels: {{- merge (include "sizegate.gcSelector" . | fromYaml) (default dict .Values.podLabels) | toYaml | nindent 12 }}
          {{- with merge (dict) (default dict .Values.gc.podAnnotations) (default dict .Values.podAnnotations) }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "sizegate.serviceAccount" . }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "sizegate.podSecurityContext" . | nindent 12 }}
          containers:
            - name: gc
              image: {{ include "sizegate.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args: {{ concat (list "claim" "gc" "--apply") (default list .Values.gc.extraArgs) | toJson }}
              {{- with .Values.envFrom }}
              envFrom: {{- toYaml . | nindent 16 }}
              {{- end }}
              env:
                {{- include "sizegate.env" . | nindent 16 }}
                {{- with .Values.gc.env }}{{ toYaml . | nindent 16 }}{{- end }}
              {{- with .Values.gc.resources }}
              resources: {{- toYaml . | nindent 16 }}
              {{- else }}
              resources: {{- include "sizegate.resources" . | nindent 16 }}
              {{- end }}
              securityContext:
                {{- include "sizegate.containerSecurityContext" . | nindent 16 }}
              volumeMounts:
                {{- include "sizegate.volumeMounts" . | nindent 16 }}
                {{- with .Values.gc.extraVolumeMounts }}{{ toYaml . | nindent 16 }}{{- end }}
          volumes:
            {{- include "sizegate.volumes" . | nindent 12 }}
            {{- with .Values.gc.extraVolumes }}{{ toYaml . | nindent 12 }}{{- end }}
          {{- with .Values.nodeSelector }}
          nodeSelector: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- /* An anti-affinity that spreads the replicas could leave no node for this pod. */}}
          {{- with omit (default dict .Values.affinity) "podAntiAffinity" }}
          affinity: {{- toYaml . | nindent 12 }}
          {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "sizegate.gcName" . }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: gc
spec:
  podSelector:
    matchLabels: {{- include "sizegate.gcSelector" . | nindent 6 }}
  # The pod opens no port, so there is no ingress rule.
  policyTypes: [Ingress{{ if .Values.networkPolicy.brokerPorts }}, Egress{{ end }}]
  {{- if .Values.networkPolicy.brokerPorts }}
  egress:
    {{- include "sizegate.egress" . | nindent 4 }}
    {{- with .Values.gc.egressPorts }}
    {{- include "sizegate.egressRule" . | nindent 4 }}
    {{- end }}
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
  {{- end }}
{{- end }}
{{- end }}
