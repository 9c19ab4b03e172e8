# Three nodes as a StatefulSet. Clients need a token; the NetworkPolicy below restricts who reaches the ports.
#
#   kubectl create configmap spandrel-found --from-literal=found=true
#   kubectl apply -f kubernetes.yaml           # spandrel-0 founds the cluster; the others need a join token
#   kubectl wait --for=condition=Ready pod/spandrel-0
#   kubectl delete configmap spandrel-found    # from now on no pod founds a cluster
#   kubectl create secret generic spandrel-join --from-literal=token="$(kubectl exec spandrel-0 -- spandrel token create --join)"
#   kubectl delete pod spandrel-1 spandrel-2   # they read the token and join
#   kubectl exec spandrel-0 -- spandrel node status
#   kubectl exec spandrel-0 -- spandrel token create --role ingest      # programs need one to send spans
#
# A join token is valid for a day. Replace the secret before you add a pod, or replace the volume of one.
#
# TLS between nodes: issue a certificate for each pod's name (spandrel-N.spandrel-nodes), mount each under its own
# directory, and set SPANDREL_LINK_TLS_DIR to it.
apiVersion: v1
kind: Service
metadata:
  name: spandrel-nodes
  labels: {app: spandrel}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready: a node is ready when a majority has let it in.
  publishNotReadyAddresses: true
  selector: {app: spandrel}
  ports:
    - {name: link, port: 7200}
    - {name: http, port: 3200}
---
apiVersion: v1
kind: Service
metadata:
  name: spandrel
  labels: {app: spandrel}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {app: spandrel}
  ports:
    - {name: http, port: 3200}
    - {name: otlp-grpc, port: 4317}
    - {name: otlp-http, port: 4318}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: spandrel
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: spandrel}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: spandrel
spec:
  podSelector:
    matchLabels: {app: spandrel}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: spandrel}}}]
    # Who may send and ask: name your namespaces.
    - from: [{namespaceSelector: {matchLabels: {spandrel-client: "true"}}}]
      ports: [{port: 3200}, {port: 4317}, {port: 4318}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: spandrel
  labels: {app: spandrel}
spec:
  serviceName: spandrel-nodes
  replicas: 3
  # A pod is ready only once a majority runs, so all must start at once. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 15
  selector:
    matchLabels: {app: spandrel}
  template:
    metadata:
      labels: {app: spandrel}
    spec:
      # No preStop: SIGTERM hands the shards over. 15 s for requests, 5 s for the shards, 10 s for the disk.
      terminationGracePeriodSeconds: 60
      # Kubernetes would add variables for the service `spandrel` among those of the program.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels: {app: spandrel}
              topologyKey: kubernetes.io/hostname
      containers:
        - name: spandrel
          image: spandrel:0.2.0
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: HOSTNAME, value: "$(POD_NAME)"}
            - {name: SPANDREL_DATA_DIR, value: /data/node}
            - {name: SPANDREL_ACCESS, value: always}
            - {name: SPANDREL_HTTP_ADDR, value: "[::]:3200"}
            - {name: SPANDREL_OTLP_GRPC_ADDR, value: "[::]:4317"}
            - {name: SPANDREL_OTLP_HTTP_ADDR, value: "[::]:4318"}
            - {name: SPANDREL_LINK_ADDR, value: "[::]:7200"}
            - {name: SPANDREL_ADVERTISE_ADDR, value: "$(POD_NAME).spandrel-nodes:7200"}
            - {name: SPANDREL_PEERS, value: "spandrel-0.spandrel-nodes:7200 spandrel-1.spandrel-nodes:7200 spandrel-2.spandrel-nodes:7200"}
            - {name: SPANDREL_PEERS_HTTP, value: "http://spandrel-0.spandrel-nodes:3200 http://spandrel-1.spandrel-nodes:3200 http://spandrel-2.spandrel-nodes:3200"}
            - name: SPANDREL_FOUND
              valueFrom:
                configMapKeyRef: {name: spandrel-found, key: found, optional: true}
            - name: SPANDREL_JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: spandrel-join, key: token, optional: true}
          ports:
            - {name: http, containerPort: 3200}
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
            - {name: link, containerPort: 7200}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          # No liveness probe: a node that waits for a majority, or replays its journal, must not be killed for it.
          resources:
            requests: {cpu: "2", memory: 2Gi}
            # The node takes half of it; the rest is page cache.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 100Gi}}
