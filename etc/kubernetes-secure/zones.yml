# Three zones. With fewer, the third pod waits: a second pod in a zone would cost the quorum when that zone is lost.
- op: add
  path: /spec/template/spec/topologySpreadConstraints
  value:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      minDomains: 3
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {app.kubernetes.io/name: raftyard}
# Kubernetes 1.35 copies this label from the node to the pod. With an earlier version, the store has no label.
- op: add
  path: /spec/template/spec/containers/0/env/-
  value: {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
- op: add
  path: /spec/template/spec/containers/0/args/-
  value: --labels=zone=$(ZONE)
