# The Secret raftyard-backup-tls has the certificate of a user with the role root.
- op: add
  path: /spec/template/spec/containers/0/env
  value:
    - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: RAFTYARD_CA_PATH, value: /etc/raftyard/tls/ca.crt}
    - {name: RAFTYARD_CERT_PATH, value: /etc/raftyard/tls/tls.crt}
    - {name: RAFTYARD_KEY_PATH, value: /etc/raftyard/tls/tls.key}
# The certificate of the servers has only their full names.
- op: replace
  path: /spec/template/spec/containers/0/args/1
  value: --pd=raftyard-0.raftyard.$(NAMESPACE).svc:20160,raftyard-1.raftyard.$(NAMESPACE).svc:20160,raftyard-2.raftyard.$(NAMESPACE).svc:20160
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: {name: tls, mountPath: /etc/raftyard/tls, readOnly: true}
- op: add
  path: /spec/template/spec/volumes/-
  value: {name: tls, secret: {secretName: raftyard-backup-tls, defaultMode: 0440}}
