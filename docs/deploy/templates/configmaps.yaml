{{- $name := include "spandrel.name" . }}
{{- $links := list }}
{{- $https := list }}
{{- range until (int .Values.replicas) }}
{{- $links = append $links (printf "%s-%d.%s-nodes:7200" $name . $name) }}
{{- $https = append $https (printf "http://%s-%d.%s-nodes:3200" $name . $name) }}
{{- end -}}
# Only a node with an empty volume needs these variables. They are not in the template of the pods, so that adding a
# node restarts no other.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
data:
  SPANDREL_PEERS: {{ join " " $links | quote }}
  SPANDREL_PEERS_HTTP: {{ join " " $https | quote }}
  SPANDREL_FOUND: {{ ternary "if-all-empty" "false" .Values.founding.enabled | quote }}
  SPANDREL_REPLICATION: {{ .Values.founding.replication | quote }}
  {{- if .Values.founding.fromCold }}
  SPANDREL_TAKE_OVER_STORE: {{ required "founding.fromCold needs the store in cold.url" .Values.cold.url | quote }}
  {{- else if .Values.founding.enabled }}
  SPANDREL_SHARDS: {{ .Values.founding.shards | quote }}
  {{- end }}
  SPANDREL_ACCESS: {{ .Values.founding.access | quote }}
  {{- with .Values.settings.retention }}
  SPANDREL_FIRST_RETENTION: {{ quote . }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-files
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
data:
  {{- (.Files.Glob "pod/*").AsConfig | nindent 2 }}
  {{- with include "spandrel.settings" . | trim }}
  {{- nindent 2 . }}
  version: {{ sha256sum . | trunc 16 | quote }}
  {{- end }}
