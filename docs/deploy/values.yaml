# The values of the chart, with their defaults. values.schema.json refuses all others. NAME is that of the StatefulSet.

image:
  # No image is published: build the Dockerfile beside this file, and push it to your registry.
  repository: spandrel
  # The default is the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. Before you lower it, let the last nodes leave (docs/operating/kubernetes.md).
replicas: 3

# With true a new pod only sleeps, so that `spandrel node recover` can use its volume.
maintenance: false

# Who replaces the pods after an upgrade or a rollback has changed them.
#   job         The hook NAME-rollout-HASH, which never stops a pod while another is away, unless the new image speaks
#               another protocol. It fails if the cluster refuses a setting. Its Role lets it list the pods of the
#               namespace, stop those of this release and read the log of pod 0, and it must reach the API server and
#               port 3200 of the pods.
#   manual      Nobody: you delete each pod yourself. Helm's --no-hooks does the same for one command.
#   kubernetes  The rolling update of the StatefulSet, which needs neither hooks nor a Role. Depending on the version of
#               Kubernetes, it stops a pod while another is away, or waits until you delete a broken one.
# The default is job.
rollout: ""
# The job fails after so many seconds. The default is 900 for each node.
rolloutSeconds: 0

# With true each node takes its zone from the label topology.kubernetes.io/zone of its pod, which Kubernetes copies from
# the machine since 1.35. Without the label a node has no zone. The scheduler prefers to spread the pods over the zones,
# unless you give topologySpreadConstraints.
zones: false

# These values are read only when a cluster is founded.
founding:
  # Pod 0 founds a cluster if the volumes of all pods are empty. With false it never does.
  enabled: true
  # With true it founds the cluster from the settings and archives in cold.url, as `--from-cold URL --take-over` does.
  # The store's old cluster archives nothing afterwards. Replication and shards then come from the store.
  fromCold: false
  replication: 3
  shards: 64
  # Which requests need a token: always, remote or open.
  access: always

joining:
  # The Secret whose key `secret` lets pods join. You create it; the default name is NAME-join.
  secretName: ""
  # Links between nodes are always encrypted. For certificates of your own: a Secret with ca.pem, node.pem and node.key.
  tlsSecretName: ""

# TLS for clients. Without it their tokens and spans cross the network in the clear.
tls:
  # A Secret with tls.crt and tls.key, as cert-manager writes it. Nodes read a renewed certificate without a restart.
  secretName: ""
  # With true plain text works too, until all clients use https://.
  optional: false

# Pod 0 applies these settings to the cluster, and no pod restarts for them. An empty one is left as it is.
settings:
  # Such as 14d. Neither this retention nor a tenant's is shortened by values, because that deletes traces.
  retention: ""
  # The texts of the files for `spandrel policy apply`, `rules apply` and `tenant apply`.
  policy: ""
  rules: ""
  tenants: ""

cold:
  # Such as s3://traces/prod?region=eu-west-1. Pod 0 applies it like the settings.
  url: ""
  # The age at which hours leave the volumes.
  after: 7d
  # A Secret whose keys become variables of the nodes, such as AWS_ACCESS_KEY_ID.
  credentialsSecretName: ""

# Kubernetes does not let an upgrade change these two.
volume:
  size: 100Gi
  # The default is the default class of the Kubernetes cluster.
  storageClass: ""

# These need the Prometheus Operator, and Grafana's sidecar for dashboards.
monitoring:
  podMonitor: false
  # The Secret whose key `token` is one of `spandrel token create --role read --tenant '*'`. The default name is
  # NAME-metrics, and with the access mode open there is none.
  tokenSecretName: ""
  # How Prometheus checks the certificate of tls.secretName. By default by its ca.crt, for the name NAME.NAMESPACE.svc.
  tlsConfig: {}
  alerts: false
  dashboard: false
  # The labels by which Prometheus selects the PodMonitor and the PrometheusRule.
  labels: {}

# Settings of each node. An empty one has the default of the program.
node:
  requireTenant: false
  httpPath: ""
  corsOrigins: []
  journalRecoveryWindow: ""
  journalMaxBytes: ""
  diskReserve: ""
  log: info

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  # Only the nodes reach port 7200.
  enabled: true
  # Who may send, ask and scrape.
  clients:
    - podSelector: {}
    - namespaceSelector: {matchLabels: {spandrel-client: "true"}}

serviceAccount:
  # For a workload identity that may use the cold store. With azure.workload.identity/client-id the pods also get the
  # label that Azure asks for; put AZURE_STORAGE_ACCOUNT_NAME into extraEnv.
  annotations: {}

resources:
  # The node plans with these cores, rounded up.
  requests: {cpu: "2", memory: 2Gi}
  # The node takes half of it; the rest is page cache.
  limits: {memory: 2Gi}

# The resources of the container `settings` and of the job. By default they request 10m and 32Mi, and have the limits
# 500m and 128Mi.
helperResources: {}

# Whether each pod needs a machine of its own (required), prefers one (preferred), or does not mind (none).
antiAffinity: required
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Further variables and volumes of the nodes, as Kubernetes spells them.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
