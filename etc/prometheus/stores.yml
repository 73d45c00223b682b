# The status address of every store, as `raftyard ctl store` lists them. One entry for each cluster, with a name of its
# own.
- labels: {cluster: raftyard}
  targets: ["127.0.0.1:20181", "127.0.0.1:20182", "127.0.0.1:20183"]
