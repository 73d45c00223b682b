# Who may connect to the servers. Kubernetes always lets the probes of a pod's node through.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: raftyard
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: raftyard}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: raftyard}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: raftyard-backup}
        # Clients and `ctl` in this namespace. For those of another one, add a namespaceSelector to this entry.
        - podSelector:
            matchLabels: {raftyard-client: "true"}
      ports: [{port: main}, {port: status}, {port: etcd}]
    # Prometheus.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{port: status}]
