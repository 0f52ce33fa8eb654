# The operator and the Cluster Agent are Deployments. Events need the Cluster Agent or a leader.
datadog:
  operator: {enabled: false}
  leaderElection: false
  collectEvents: false
clusterAgent: {enabled: false}
