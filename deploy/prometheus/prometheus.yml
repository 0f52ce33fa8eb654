# Scrape configuration for a picket fleet. Merge it into /etc/prometheus/prometheus.yml, and copy picket-rules.yml to the same directory.
rule_files:
  - picket-rules.yml

scrape_configs:
  # Use one job for each fleet. The alert rules require a job name that begins with "picket".
  - job_name: picket # if metrics.webConfig requires TLS or a password, see docs/metrics.md
    http_sd_configs: # every host lists all hosts; the second URL works while the first host is down
      - url: http://host-01:9747/sd
      - url: http://host-02:9747/sd

  # The pods with the annotation prometheus.io/scrape, and with hostNetwork or a hostPort. They are scraped at their host's address, so this
  # job works with and without pod ranges. Before you use kubernetes_sd_configs instead, read "Pods" in docs/metrics.md.
  - job_name: daemons
    http_sd_configs:
      - url: http://host-01:9747/sd/daemons
      - url: http://host-02:9747/sd/daemons
