# Values for the chart netdata/netdata. The parent and the collector of the cluster's state are Deployments, which picket does not run.
# Each child serves its metrics only on localhost:19999. To send them to a parent outside the fleet, set child.configs.stream.data.
parent:
  enabled: false
k8sState:
  enabled: false
ingress:
  enabled: false # it leads to the parent
