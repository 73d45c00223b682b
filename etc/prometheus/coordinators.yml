# Only for clusters under `raftyard coordinator`: the status address of that process. The name is the one of the
# cluster's stores.
- labels: {cluster: raftyard}
  targets: []  # such as "127.0.0.1:2381"
