# The operator is a Deployment that creates custom resources. Without them, Tetragon reads its policies from files.
tetragonOperator:
  enabled: false
  tracingPolicy: {enabled: false}
# picket check suggests this file for: "enable-tracing-policy-crd":"true"
