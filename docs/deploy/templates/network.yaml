{{- $name := include "spandrel.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready: a node is ready when a majority has let it in.
  publishNotReadyAddresses: true
  selector: {{- include "spandrel.selector" . | nindent 4 }}
  ports:
    - {name: link, port: 7200}
    - {name: http, port: 3200}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  ipFamilyPolicy: PreferDualStack
  selector: {{- include "spandrel.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 3200}
    - {name: otlp-grpc, port: 4317}
    - {name: otlp-http, port: 4318}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "spandrel.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "spandrel.selector" . | nindent 14 }}
    # The job asks a new pod why it is not ready.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: spandrel-rollout, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
      ports: [{port: 3200}]
    {{- /* A rule with an empty list would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{port: 3200}, {port: 4317}, {port: 4318}]
    {{- end }}
{{- end }}
