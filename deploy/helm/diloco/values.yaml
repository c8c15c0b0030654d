# No images are published. Build them with deploy/docker/Dockerfile and push them to your registry.
imagePullSecrets: []

# A volume source that every pod mounts read-only at /data, for example
# {persistentVolumeClaim: {claimName: tokens}}. User 10001 must be able to read it.
# Shards need it. With data.text in the run file, only text that is local to the coordinator does.
data: {}

# For a store with a private CA: a ConfigMap whose key `ca.crt` every pod trusts for the store.
storeCaConfigMap: ""

coordinator:
  enabled: true
  image: ""
  # The run file. The chart sets the listen addresses, state.dir, export.dir and security.tls, and
  # appends the Service's name to security.hosts. For outside workers, put the public name there.
  run: {}
  # [--accept] applies an edited run file to an existing run.
  extraArgs: []
  # Variables, such as [{name: HF_TOKEN, valueFrom: {secretKeyRef: {name: hub, key: token}}}].
  extraEnv: []
  # For a run file with `store`: a Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and
  # AWS_SECRET_ACCESS_KEY. Only the coordinator and its standby receive them.
  storeSecret: ""
  # Instead, for keys that rotate: a Secret with the AWS files `credentials` or `config`. The
  # coordinators read them again when they change.
  storeFilesSecret: ""
  # An existing service account for the coordinators, such as one that is bound to a cloud role.
  # Its identity needs a credential_process in `config`, and that program in the image.
  serviceAccountName: ""
  # Starts a second coordinator with these same values, which takes over when the first falls
  # silent. It needs `store`, and the run's recovery key as `key` in the Secret
  # RELEASE-recovery-key. Whichever stands by is not ready, so do not use `helm --wait`.
  standby: false
  # This Service carries only the TLS port. Use LoadBalancer for workers outside the cluster.
  service: {type: ClusterIP, annotations: {}}
  # These suit 400 M parameters. `dilococtl plan` estimates the disk and memory.
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: "2", memory: 4Gi}
  terminationGracePeriodSeconds: 120
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Stateless processes that validate and aggregate for a run with `store`.
aggregators:
  # `dilococtl plan` estimates their number and memory. With none, the coordinator does their work.
  replicas: 0
  # The default is coordinator.image. It must be of the coordinator's release.
  image: ""
  # HOST:PORT of a coordinator elsewhere. The default is this release's.
  coordinator: ""
  # A Secret whose key `token` holds a reusable token of the role aggregator. Every new pod enrols
  # with it, so renew it with `invite --replace` before it expires.
  tokenSecret: diloco-aggregator
  # An existing service account for these pods. They need no access to the store of their own.
  serviceAccountName: ""
  # Further variables, such as DILOCO_PROXY or DILOCO_STORE_PROXY.
  extraEnv: []
  resources:
    requests: {cpu: "4", memory: 4Gi}
  terminationGracePeriodSeconds: 30
  nodeSelector: {}
  tolerations: []
  affinity: {}

workers:
  # The number of workers that the coordinator sees.
  replicas: 0
  # Each worker has this many pods, and this many ranks in each. `auto` is one rank for each GPU in
  # `resources`. Several nodes need Kubernetes 1.28 or later.
  island: {nodes: 1, ranksPerNode: auto}
  # Lets NCCL pin memory for InfiniBand or RoCE. The worker then runs as root with IPC_LOCK, which
  # only the `privileged` Pod Security level admits. Also add the RDMA device to `resources`.
  rdma: false
  # For example, the networks that Multus attaches.
  podAnnotations: {}
  # Further variables, such as HF_TOKEN, DILOCO_PROXY or [{name: NCCL_SOCKET_IFNAME, value: eth0}].
  extraEnv: []
  image: ""
  # `transformers` for a run of that trainer. The image's python3 then needs the wheel with its extra.
  trainer: built-in
  # A Secret whose key `token` holds a pool token. The pods wait until it exists.
  tokenSecret: diloco-join
  # The worker file. Omit `shard` for leased data, or use the worker's number, as in
  # "train-${WORKER_INDEX}.bin" (Kubernetes 1.28 or later).
  config: {device: cuda, data_dir: /data}
  # For the worker's key and checkpoints.
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: "4", memory: 16Gi}
    limits: {nvidia.com/gpu: 1}
  # Keep this above drain_timeout.
  terminationGracePeriodSeconds: 60
  nodeSelector: {}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  affinity: {}

# Admits everyone to the coordinator's TLS port, and only metricsFrom to the metrics ports, which
# have no login. The pods of an island also reach each other. Probes and `kubectl port-forward` are
# not affected.
networkPolicy:
  enabled: true
  # NetworkPolicy peers. The default is the pods of the Prometheus Operator, in any namespace.
  metricsFrom:
    - namespaceSelector: {}
      podSelector:
        matchExpressions:
          - {key: app.kubernetes.io/name, operator: In, values: [prometheus, prometheus-agent]}

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor: false
  # Rules and dashboards cover every run, so enable them in only one release.
  prometheusRule: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboards: false
  # Labels by which your Prometheus selects them, such as {release: kube-prometheus-stack}.
  labels: {}
