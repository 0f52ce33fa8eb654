# The cluster receiver is a Deployment.
clusterReceiver: {enabled: false}
