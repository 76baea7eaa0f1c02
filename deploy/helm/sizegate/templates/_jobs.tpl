{{/* The pods that run a command and exit: those of the CronJobs and of `helm test`. */}}

{{/* Takes [root, component]. The pods' labels. The name differs from the replicas', so that none of their selectors matches. */}}
{{- define "sizegate.jobSelector" -}}
{{- $name := include "sizegate.name" (first .) | trunc (sub 61 (len (last .)) | int) | trimSuffix "-" -}}
app.kubernetes.io/name: {{ $name }}-{{ last . }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
{{- end -}}

{{/* Takes [root, component]. A CronJob's name may have 52 characters. */}}
{{- define "sizegate.jobName" -}}
{{ include "sizegate.fullname" (first .) | trunc (sub 51 (len (last .)) | int) | trimSuffix "-" }}-{{ last . }}
{{- end -}}

{{/*
Takes [root, component, settings]. A CronJob with a replica's configuration, environment, volumes and service account. The
settings are its section of the values, plus `args` and optionally `continueOnExitCodes`.
*/}}
{{- define "sizegate.cronJob" -}}
{{- $component := index . 1 -}}
{{- $job := last . -}}
{{- with first . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "sizegate.jobName" (list . $component) }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
  {{- if eq $component "divert-list" }}
  annotations:
    # This job fails while records are waiting, which says nothing about the application's health.
    argocd.argoproj.io/ignore-healthcheck: "true"
  {{- end }}
spec:
  schedule: {{ $job.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- with $job.activeDeadlineSeconds }}
      activeDeadlineSeconds: {{ int64 . }}
      {{- end }}
      backoffLimit: 0
      # Ignore starts another pod instead of failing the Job.
      podFailurePolicy:
        rules:
          {{- with $job.continueOnExitCodes }}
          - action: Ignore
            onExitCodes: {containerName: {{ $component }}, operator: In, values: {{ toJson . }}}
          {{- end }}
          - action: Ignore
            onPodConditions: [{type: DisruptionTarget, status: "True"}]
      template:
        metadata:
          {{- $selector := include "sizegate.jobSelector" (list . $component) | fromYaml }}
          labels: {{- merge $selector (default dict .Values.podLabels) | toYaml | nindent 12 }}
          {{- with merge (dict) (default dict $job.podAnnotations) (default dict .Values.podAnnotations) }}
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
            - name: {{ $component }}
              image: {{ include "sizegate.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args: {{ concat $job.args (default list $job.extraArgs) | toJson }}
              {{- with .Values.envFrom }}
              envFrom: {{- toYaml . | nindent 16 }}
              {{- end }}
              env:
                {{- include "sizegate.env" . | nindent 16 }}
                {{- with $job.env }}{{ toYaml . | nindent 16 }}{{- end }}
              {{- with $job.resources }}
              resources: {{- toYaml . | nindent 16 }}
              {{- else }}
              resources: {{- include "sizegate.resources" . | nindent 16 }}
              {{- end }}
              securityContext:
                {{- include "sizegate.containerSecurityContext" . | nindent 16 }}
              volumeMounts:
                {{- include "sizegate.volumeMounts" . | nindent 16 }}
                {{- with $job.extraVolumeMounts }}{{ toYaml . | nindent 16 }}{{- end }}
          volumes:
            {{- include "sizegate.volumes" . | nindent 12 }}
            {{- with $job.extraVolumes }}{{ toYaml . | nindent 12 }}{{- end }}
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
{{- include "sizegate.jobNetworkPolicy" (list . $component $job.egressPorts) }}
{{- end }}
{{- end -}}

{{/* Takes [root, component, additional ports]. The replicas' policy does not select these pods, so each kind has its own. */}}
{{- define "sizegate.jobNetworkPolicy" -}}
{{- $component := index . 1 -}}
{{- $ports := last . -}}
{{- with first . -}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "sizegate.jobName" (list . $component) }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
spec:
  podSelector:
    matchLabels: {{- include "sizegate.jobSelector" (list . $component) | nindent 6 }}
  # The pod opens no port, so there is no ingress rule.
  policyTypes: [Ingress{{ if .Values.networkPolicy.brokerPorts }}, Egress{{ end }}]
  {{- if .Values.networkPolicy.brokerPorts }}
  egress:
    {{- include "sizegate.egress" . | nindent 4 }}
    {{- with $ports }}
    {{- include "sizegate.egressRule" . | nindent 4 }}
    {{- end }}
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
  {{- end }}
{{- end }}
{{- end }}
{{- end -}}
