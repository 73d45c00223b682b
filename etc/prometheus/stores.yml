# Only for stores that no server in prometheus.yml lists, such as programs that embed a store. A store that is known
# under two addresses counts twice.
- labels: {cluster: raftyard}
  targets: []  # such as "10.0.0.1:9100"
