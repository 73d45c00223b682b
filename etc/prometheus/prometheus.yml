# Prometheus for Raftyard: finds and scrapes every store, and watches the rules beside this file.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [recording.yml, alerts.yml]

scrape_configs:
  - job_name: raftyard-store
    # With TLS, write https here and in each url, and {ca_file: /etc/raftyard/ca.pem} in place of {}.
    # Prometheus needs no certificate of its own.
    scheme: &scheme http
    tls_config: &tls {}
    # The status addresses of three servers. Each lists all stores, so one that answers is enough. Give all three the
    # same name after `cluster=`: Prometheus then scrapes each store once.
    http_sd_configs:
      - {url: "http://127.0.0.1:20181/targets?cluster=raftyard", refresh_interval: 15s, tls_config: *tls}
      - {url: "http://127.0.0.1:20182/targets?cluster=raftyard", refresh_interval: 15s, tls_config: *tls}
      - {url: "http://127.0.0.1:20183/targets?cluster=raftyard", refresh_interval: 15s, tls_config: *tls}
    file_sd_configs: [{files: [stores.yml]}]
  - job_name: raftyard-coordinator
    scheme: *scheme
    tls_config: *tls
    file_sd_configs: [{files: [coordinators.yml]}]

# Alerts reach people through an Alertmanager:
# alerting: {alertmanagers: [{static_configs: [{targets: ["127.0.0.1:9093"]}]}]}
