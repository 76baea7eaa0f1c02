# Example Prometheus configuration for sizegate. Scrape each replica separately at its admin.bind address.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - recording.yml
  - alerts.yml

scrape_configs:
  - job_name: sizegate
    static_configs:
      - targets: ["localhost:9644"]
