{{- $name := include "spandrel.name" . }}
{{- /* Pods in maintenance never get ready, so the job would not end. */}}
{{- if and (eq (include "spandrel.rollout" .) "job") (not .Values.maintenance) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
---
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/log], verbs: [get], resourceNames: [{{ first $pods | quote }}]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ .Release.Namespace | quote }}}
---
{{- $seconds := .Values.rolloutSeconds | default (mul 900 .Values.replicas) | int64 }}
{{- $inputs := list $seconds }}
{{- range list "statefulset.yaml" "configmaps.yaml" }}
{{- $inputs = append $inputs (include (printf "%s/%s" $.Template.BasePath .) $) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  # Without Helm's hooks a job runs once, so each change of the pods or the settings needs another name.
  name: {{ trunc 46 $name }}-rollout-{{ toJson $inputs | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "spandrel.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ if include "spandrel.settings" . }}post-install,{{ end }}post-upgrade,post-rollback
    # The job goes on after Helm's timeout.
    helm.sh/hook-delete-policy: before-hook-creation
    # Argo CD would else run it only once all pods are ready, and so never replace a broken one.
    argocd.argoproj.io/hook: Sync
spec:
  # Argo CD applies no further commit while the job waits for a broken pod.
  activeDeadlineSeconds: {{ $seconds }}
  # A change that is reverted needs the name of an earlier job again.
  ttlSecondsAfterFinished: 300
  # Another try does not mend a refused setting.
  podFailurePolicy:
    rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]
  template:
    metadata:
      {{- /* With the labels of a node it would count in the services and the disruption budget. A mesh's sidecar would keep it from ending. */}}
      {{- $labels := dict "app.kubernetes.io/name" "spandrel-rollout" "app.kubernetes.io/instance" .Release.Name "sidecar.istio.io/inject" "false" }}
      labels: {{- merge $labels .Values.podLabels | toYaml | nindent 8 }}
      annotations: {linkerd.io/inject: disabled}
    spec:
      serviceAccountName: {{ $name }}-rollout
      restartPolicy: Never
      {{- include "spandrel.pod" . | nindent 6 }}
      containers:
        - name: rollout
          {{- include "spandrel.container" . | nindent 10 }}
          command: [sh, /etc/spandrel/files/rollout.sh, {{ quote $name }}]
          resources: {{ include "spandrel.helperResources" . }}
          volumeMounts:
            - {name: files, mountPath: /etc/spandrel/files, readOnly: true}
      volumes:
        - name: files
          configMap: {name: {{ $name }}-files}
{{- end }}
