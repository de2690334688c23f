# One broker: where clients find it, what it runs with, and its disk.
#   kubectl apply -f deploy/kubernetes/local-nvme.yaml -f deploy/kubernetes/millstream.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: millstream
  labels: {app.kubernetes.io/name: millstream}
data:
  broker.toml: |
    node.id = 0
    listeners = "PLAINTEXT://:9092"
    log.dirs = "/var/lib/millstream/data"
    http_listen = ":9644"
---
# Gives the pod a name of its own, millstream-0.millstream, which clients are told.
apiVersion: v1
kind: Service
metadata:
  name: millstream
  labels: {app.kubernetes.io/name: millstream}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: millstream}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
---
# There is no second broker that could take over, so no drain may evict this one unasked. When its clients can do without it for a
# while: kubectl delete pod millstream-0
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millstream
  labels: {app.kubernetes.io/name: millstream}
spec:
  maxUnavailable: 0
  selector:
    matchLabels: {app.kubernetes.io/name: millstream}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millstream
  labels: {app.kubernetes.io/name: millstream}
spec:
  serviceName: millstream
  # More would be clusters of their own: brokers of one cluster need separate controllers.
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: millstream}
  template:
    metadata:
      labels: {app.kubernetes.io/name: millstream}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      # Otherwise the service's address comes as MILLSTREAM_PORT and the like, and the broker warns that these are no settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # More than shutdown_timeout_ms: a stop in order makes the next start fast.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Not all files of a large disk are looked at before each start.
        fsGroupChangePolicy: OnRootMismatch
        # Without io_uring. For it copy deploy/container/seccomp.json to /var/lib/kubelet/seccomp/millstream.json on each node, and say
        # {type: Localhost, localhostProfile: millstream.json}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: broker
          image: millstream:0.1.0
          args: [start, --config, /etc/millstream/broker.toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MILLSTREAM_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD_NAME).millstream.$(POD_NAMESPACE).svc:9092
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: http, containerPort: 9644}
          # Whole CPUs, and limits that equal the requests: a node with the static CPU policy then gives them to this pod alone.
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # HTTP is there when clients can come. After a crash that may take a while: an hour, before it is begun anew.
          startupProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 1800
          # A core that does not answer within five seconds is told; one that does not for a minute is stuck.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 6
          volumeMounts:
            - {name: data, mountPath: /var/lib/millstream}
            - {name: config, mountPath: /etc/millstream, readOnly: true}
      volumes:
        - name: config
          configMap: {name: millstream}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: local-nvme
        resources: {requests: {storage: 100Gi}}
