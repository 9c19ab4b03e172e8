{{- $name := include "spandrel.name" . }}
{{- $labels := merge (include "spandrel.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "spandrel.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      {{- with include "spandrel.tlsSecret" . }}
      {{- $own := dict "serverName" (printf "%s.%s.svc" $name $.Release.Namespace) "ca" (dict "secret" (dict "name" . "key" "ca.crt")) }}
      scheme: https
      tlsConfig: {{ $.Values.monitoring.tlsConfig | default $own | toJson }}
      {{- end }}
      # The alert rules name this job.
      relabelings: [{action: replace, targetLabel: job, replacement: spandrel}]
      {{- if or .Values.monitoring.tokenSecretName (ne .Values.founding.access "open") }}
      authorization:
        credentials: {name: {{ include "spandrel.metricsSecret" . | quote }}, key: token}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- .Files.Get "monitoring/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "spandrel.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  spandrel.json: {{ .Files.Get "monitoring/grafana.json" | toJson }}
{{- end }}
