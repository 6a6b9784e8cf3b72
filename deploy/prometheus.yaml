# An example configuration for Prometheus that scrapes the cluster of kubernetes.yaml, with the
# rules of alerts.yaml. Each cluster needs its own job, and the job must scrape all of its members.
rule_files:
  - alerts.yaml
scrape_configs:
  - job_name: skiff
    scrape_interval: 15s
    # The headless service has an SRV record for each pod, ready or not. Replace "default" by your
    # namespace. Outside Kubernetes, list the --http addresses under static_configs instead.
    dns_sd_configs:
      - names: [_metrics._tcp.skiff.default.svc.cluster.local]
    # /metrics needs a client certificate, which lasts a year. This writes all three files:
    # skiff cert client prometheus --secret-file cluster.secret
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/skiff/secret-ca.pem
      cert_file: /etc/prometheus/skiff/prometheus.pem
      key_file: /etc/prometheus/skiff/prometheus-key.pem
      server_name: skiff # any name with a secret; the member name with certificate files
  # The pods of kubernetes-replicas.yaml. They need another port, but the same label job.
  - job_name: skiff-replicas
    scrape_interval: 15s
    dns_sd_configs:
      - names: [_http._tcp.web-pods.default.svc.cluster.local]
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/skiff/secret-ca.pem
      server_name: skiff
    relabel_configs:
      - target_label: job
        replacement: skiff
