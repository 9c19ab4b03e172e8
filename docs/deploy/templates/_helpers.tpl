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

{{/* The fields that both containers of a pod share. */}}
{{- define "spandrel.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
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
