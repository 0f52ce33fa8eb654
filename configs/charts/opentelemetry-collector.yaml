# The other modes are a Deployment and a StatefulSet.
mode: daemonset
