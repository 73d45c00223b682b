# Prometheus for Raftyard: scrapes every store, and watches the rules beside this file. The stores stand in stores.yml,
# and a single coordinator in coordinators.yml; Prometheus takes up changes of those two by itself.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [recording.yml, alerts.yml]

# With certificates (docs/configuration.md, "Encryption"), give both jobs:
#   scheme: https
#   tls_config: {ca_file: /etc/raftyard/ca.pem}
scrape_configs:
  - job_name: raftyard-store
    file_sd_configs: [{files: [stores.yml]}]
    # Or let the seeds name all stores, in place of the line above. With certificates, each entry needs https and the
    # tls_config. http_sd_configs:
    #   - url: http://10.0.0.1:20180/targets?cluster=raftyard
    #   - url: http://10.0.0.2:20180/targets?cluster=raftyard
    #   - url: http://10.0.0.3:20180/targets?cluster=raftyard
  - job_name: raftyard-coordinator
    file_sd_configs: [{files: [coordinators.yml]}]

# Alerts reach people through an Alertmanager:
# alerting: {alertmanagers: [{static_configs: [{targets: ["127.0.0.1:9093"]}]}]}
