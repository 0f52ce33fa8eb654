# The local API is a Deployment. Run it elsewhere, and set agent.lapiURL, agent.lapiHost, agent.lapiPort and lapi.secrets.
lapi: {enabled: false}
container_runtime: containerd
