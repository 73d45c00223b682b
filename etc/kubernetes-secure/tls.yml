# The Secret raftyard-tls has the keys ca.crt, tls.crt and tls.key, as cert-manager writes them.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftyard
spec:
  template:
    spec:
      containers:
        - name: raftyard
          # As variables, so that `raftyard ctl` in a pod has them too. It is root there.
          env:
            - {name: RAFTYARD_CA_PATH, value: /etc/raftyard/tls/ca.crt}
            - {name: RAFTYARD_CERT_PATH, value: /etc/raftyard/tls/tls.crt}
            - {name: RAFTYARD_KEY_PATH, value: /etc/raftyard/tls/tls.key}
          livenessProbe:
            httpGet: {scheme: HTTPS}
          readinessProbe:
            httpGet: {scheme: HTTPS}
          # The whole directory: with subPath, a pod would never see a renewed certificate.
          volumeMounts:
            - {name: tls, mountPath: /etc/raftyard/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: raftyard-tls, defaultMode: 0440}
