{{- $name := include "spandrel.name" . }}
{{- $tlsSecret := include "spandrel.tlsSecret" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "spandrel.selector" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # A pod is ready only once a majority runs, so all must start at once.
  podManagementPolicy: Parallel
  # With OnDelete the job of rollout.yaml replaces the pods, or an operator does.
  updateStrategy: {type: {{ ternary "RollingUpdate" "OnDelete" (eq (include "spandrel.rollout" .) "kubernetes") }}}
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "spandrel.selector" . | nindent 6 }}
  template:
    metadata:
      {{- $labels := merge (include "spandrel.selector" . | fromYaml) .Values.podLabels }}
      {{- if hasKey (.Values.serviceAccount.annotations | default dict) "azure.workload.identity/client-id" }}
      {{- $labels = merge $labels (dict "azure.workload.identity/use" "true") }}
      {{- end }}
      labels: {{- $labels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "kubectl.kubernetes.io/default-container" "spandrel") .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      # No preStop: SIGTERM hands the shards over. 15 s for requests, 5 s for the shards, 10 s for the disk.
      terminationGracePeriodSeconds: 60
      {{- include "spandrel.pod" . | nindent 6 }}
      {{- $selector := dict "matchLabels" (include "spandrel.selector" . | fromYaml) }}
      {{- $overZones := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $selector }}
      {{- if or .Values.topologySpreadConstraints .Values.zones }}
      topologySpreadConstraints: {{ .Values.topologySpreadConstraints | default (list $overZones) | toJson }}
      {{- end }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      {{- if eq .Values.antiAffinity "required" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $apart | toYaml | nindent 12 }}
      {{- else if eq .Values.antiAffinity "preferred" }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $apart) | toYaml | nindent 12 }}
      {{- end }}
      containers:
        - name: spandrel
          {{- include "spandrel.container" . | nindent 10 }}
          command: {{ ternary "[sleep, infinity]" "[/usr/local/bin/spandrel-entrypoint]" .Values.maintenance }}
          envFrom:
            - configMapRef: {name: {{ $name }}-founding}
            {{- with .Values.cold.credentialsSecretName }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            {{- include "spandrel.env" . | nindent 12 }}
            - {name: SPANDREL_HTTP_ADDR, value: "[::]:3200"}
            - {name: SPANDREL_OTLP_GRPC_ADDR, value: "[::]:4317"}
            - {name: SPANDREL_OTLP_HTTP_ADDR, value: "[::]:4318"}
            - {name: SPANDREL_LINK_ADDR, value: "[::]:7200"}
            # A pod keeps its name, but not its address.
            - {name: SPANDREL_ADVERTISE_ADDR, value: "$(POD_NAME).{{ $name }}-nodes:7200"}
            - {name: SPANDREL_JOIN_SECRET_FILE, value: /etc/spandrel/join/secret}
            {{- if .Values.joining.tlsSecretName }}
            - {name: SPANDREL_LINK_TLS_DIR, value: /etc/spandrel/tls}
            {{- end }}
            {{- if $tlsSecret }}
            - {name: SPANDREL_TLS_CERT, value: /etc/spandrel/client-tls/tls.crt}
            - {name: SPANDREL_TLS_KEY, value: /etc/spandrel/client-tls/tls.key}
            - {name: SPANDREL_TLS_OPTIONAL, value: {{ .Values.tls.optional | default false | quote }}}
            {{- end }}
            {{- /* Kubernetes takes the limit as the request if that is missing. */}}
            {{- if or ((.Values.resources).requests).cpu ((.Values.resources).limits).cpu }}
            - name: SPANDREL_CORES
              valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: "1"}}
            {{- end }}
            {{- if .Values.zones }}
            - name: SPANDREL_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- range $key, $value := .Values.node }}
            {{- if and $value (eq $key "corsOrigins") }}
            - {name: SPANDREL_CORS_ORIGIN, value: {{ join "," $value | quote }}}
            {{- else if $value }}
            - {name: SPANDREL_{{ snakecase $key | upper }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 3200}
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
            - {name: link, containerPort: 7200}
          # No liveness probe, and no practical end to this one: a node that waits for a majority, or replays its
          # journal, must not be killed for it.
          startupProbe:
            exec: {command: [sh, /etc/spandrel/files/caught-up.sh]}
            periodSeconds: 3
            timeoutSeconds: 10
            failureThreshold: 1000000
          readinessProbe:
            httpGet: {path: /ready, port: http{{ if $tlsSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: files, mountPath: /etc/spandrel/files, readOnly: true}
            - {name: join, mountPath: /etc/spandrel/join, readOnly: true}
            {{- if .Values.joining.tlsSecretName }}
            - {name: tls, mountPath: /etc/spandrel/tls, readOnly: true}
            {{- end }}
            {{- if $tlsSecret }}
            - {name: client-tls, mountPath: /etc/spandrel/client-tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        - name: settings
          {{- include "spandrel.container" . | nindent 10 }}
          command: [sh, /etc/spandrel/files/apply-settings.sh]
          env: {{- include "spandrel.env" . | nindent 12 }}
          resources: {{ include "spandrel.helperResources" . }}
          volumeMounts:
            # Commands find the node's own admin token there.
            - {name: data, mountPath: /data, readOnly: true}
            - {name: files, mountPath: /etc/spandrel/files, readOnly: true}
      volumes:
        - name: files
          configMap: {name: {{ $name }}-files}
        - name: join
          secret: {secretName: {{ include "spandrel.joinSecret" . | quote }}}
        {{- with .Values.joining.tlsSecretName }}
        - name: tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with $tlsSecret }}
        - name: client-tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    # The API server adds the first two fields, and Argo CD would report their absence as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.volume.size }}}}
