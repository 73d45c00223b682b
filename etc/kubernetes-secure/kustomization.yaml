# The cluster of ../kubernetes with mutual TLS, a spread over zones and a network policy. docs/kubernetes.md has the commands.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - network-policy.yml
images:
  # The name that the image has in your registry.
  - {name: raftyard, newName: raftyard}
patches:
  - path: tls.yml
  - path: zones.yml
    target: {kind: StatefulSet, name: raftyard}
  # With a target, this patch does nothing while the base has no log backup.
  - path: backup.yml
    target: {kind: Deployment, name: raftyard-backup}
