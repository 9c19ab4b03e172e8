{{/* The name of the StatefulSet, with which all other names begin. */}}
{{- define "spandrel.name" -}}
{{- $name := ternary .Release.Name (printf "%s-spandrel" .Release.Name) (contains "spandrel" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "the name %s must begin with a letter, and have at most 52 characters and no dot: choose another name for the release" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "spandrel.selector" -}}
app.kubernetes.io/name: spandrel
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "spandrel.labels" -}}
{{ include "spandrel.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "spandrel.joinSecret" -}}
{{- .Values.joining.secretName | default (printf "%s-join" (include "spandrel.name" .)) -}}
{{- end -}}

{{- define "spandrel.metricsSecret" -}}
{{- .Values.monitoring.tokenSecretName | default (printf "%s-metrics" (include "spandrel.name" .)) -}}
{{- end -}}

{{/* A tag of digits is a number, which Helm would print as 1.234567e+06. */}}
{{- define "spandrel.tag" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- ternary $tag (int64 $tag) (kindIs "string" $tag) -}}
{{- end -}}

{{/* `--reuse-values` leaves out the defaults of values that are newer than the release, so the templates have them. */}}
{{- define "spandrel.rollout" -}}
{{- .Values.rollout | default "job" -}}
{{- end -}}

{{- define "spandrel.tlsSecret" -}}
{{- (.Values.tls).secretName | default "" -}}
{{- end -}}

{{/* The files of the settings that pod 0 applies. */}}
{{- define "spandrel.settings" -}}
{{- range $setting, $text := .Values.settings }}
{{- with $text }}
{{ $setting }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.cold.url }}
cold: {{ printf "%s %s\n" $.Values.cold.after . | toJson }}
{{- end }}
{{- end -}}

{{- define "spandrel.helperResources" -}}
{{- $small := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "cpu" "500m" "memory" "128Mi") -}}
{{- .Values.helperResources | default $small | toJson -}}
{{- end -}}

{{/* The fields that the pods of the nodes and of the job share. */}}
{{- define "spandrel.pod" -}}
# Process 1 ignores SIGTERM unless it has a handler, and neither a script nor a node that waits to start has one.
shareProcessNamespace: true
# Kubernetes would add variables for a service `spandrel` among those of the program.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that all containers share. */}}
{{- define "spandrel.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "spandrel.tag" .) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- define "spandrel.env" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- {name: HOSTNAME, value: "$(POD_NAME)"}
- {name: SPANDREL_DATA_DIR, value: /data/node}
- {name: SPANDREL_ADDR, value: "http://127.0.0.1:3200"}
{{- end -}}
