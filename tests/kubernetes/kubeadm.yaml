# For kubeadm's preflight. The test fills in the words that begin with a dollar sign.
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint:
  # kubeadm refuses a loopback address here. It takes the machine's own, and the preflight does not connect to that.
  bindPort: $PORT
nodeRegistration:
  name: localhost
  # Nothing listens here. With the default, kubeadm would call the machine's container runtime.
  criSocket: unix://$DIR/no-runtime.sock
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
# Without a version, kubeadm would ask the internet for one.
kubernetesVersion: $VERSION
controlPlaneEndpoint: 127.0.0.1:$PORT
certificatesDir: $DIR/certificates
etcd:
  external:
    endpoints: $ENDPOINTS
