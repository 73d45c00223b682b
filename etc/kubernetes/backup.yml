# A log backup of the cluster of raftyard.yml, in S3. docs/log-backups.md has the commands.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: raftyard-backup
spec:
  # A folder has one follower.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: raftyard-backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raftyard-backup}
    spec:
      # A follower may end at any moment, and goes on from its folder.
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: follower
          image: raftyard:0.6.0
          args:
            - ctl
            - --pd=raftyard-0.raftyard:20160,raftyard-1.raftyard:20160,raftyard-2.raftyard:20160
            - backup
            - follow
            - $(FOLDER)
            - --key-file=/etc/raftyard-backup/key
            - --keep=7d
          # FOLDER, and the variables AWS_… of S3.
          envFrom:
            - secretRef: {name: raftyard-backup}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: key, mountPath: /etc/raftyard-backup, readOnly: true}
            - {name: temporary, mountPath: /var/tmp}
      volumes:
        # A restore or a comparison that runs in this pod keeps large changes in a temporary file.
        - name: temporary
          emptyDir: {}
        - name: key
          secret: {secretName: raftyard-backup-key, defaultMode: 0440}
