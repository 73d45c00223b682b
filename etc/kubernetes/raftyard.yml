# A cluster of three servers. docs/kubernetes.md has the commands.

# Gives each pod its name, raftyard-N.raftyard.NAMESPACE.svc. Stores and clients connect to these names.
apiVersion: v1
kind: Service
metadata:
  name: raftyard
spec:
  clusterIP: None
  # A store needs other stores to become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raftyard}
  ports:
    - {name: main, port: 20160}
    - {name: status, port: 20180}
    - {name: etcd, port: 2479}
---
# Two stores that are away together may cost a region its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftyard
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raftyard}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftyard
spec:
  serviceName: raftyard
  replicas: 3
  # The first pod is not ready before the others run.
  podManagementPolicy: Parallel
  # A rolling update of parallel pods stops a pod while a lower one is down, and ignores the disruption budget. So a
  # change of the template restarts nothing: evict the pods instead. The null clears the default in a StatefulSet that
  # exists.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector:
    matchLabels: {app.kubernetes.io/name: raftyard}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raftyard}
    spec:
      # A store hands its leaders over, and flushes. A store that is killed replays its log at the next start.
      terminationGracePeriodSeconds: 180
      automountServiceAccountToken: false
      affinity:
        # One store on each node. Remove this for a trial on fewer than three nodes.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: raftyard}
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: raftyard
          # The image of etc/Containerfile, under the name that it has in your registry.
          image: raftyard:0.6.0
          args:
            - server
            - --addr=0.0.0.0:20160
            - --advertise-addr=$(POD).raftyard.$(NAMESPACE).svc:20160
            - --status-addr=0.0.0.0:20180
            # Remove this line for a raw cluster.
            - --etcd-addr=0.0.0.0:2479
            # The seeds are the first three pods, however many pods there are.
            - --join=raftyard-0.raftyard.$(NAMESPACE).svc:20160,raftyard-1.raftyard.$(NAMESPACE).svc:20160,raftyard-2.raftyard.$(NAMESPACE).svc:20160
            - --data-dir=/var/lib/raftyard/store
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          ports:
            - {name: main, containerPort: 20160}
            - {name: status, containerPort: 20180}
            - {name: etcd, containerPort: 2479}
          # With certificates, both probes need `scheme: HTTPS`, as in ../kubernetes-secure.
          livenessProbe:
            httpGet: {path: /livez, port: status}
            timeoutSeconds: 5
            failureThreshold: 6
            # A store that hangs hands nothing over, so it does not get the pod's three minutes.
            terminationGracePeriodSeconds: 10
          readinessProbe:
            # A damaged store must not count for the disruption budget, so the probe asks for a whole one.
            httpGet: {path: "/readyz?whole", port: status}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 4Gi}
            # A store sizes its caches by this limit, and without one by the whole node.
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftyard}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
