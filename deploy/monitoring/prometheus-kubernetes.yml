# Like prometheus.yml, for deploy/kubernetes and a Prometheus in the same Kubernetes cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - diarchy.rules.yml

scrape_configs:
  - job_name: diarchy
    scheme: https
    authorization:
      credentials_file: diarchy.token
    tls_config:
      ca_file: ca.pem
      server_name: diarchy # in every pod's certificate
    # The headless Service lists unready pods too. Replace "default" with its namespace.
    dns_sd_configs:
      - names: [_client._tcp.diarchy-nodes.default.svc.cluster.local]
