# picket has no custom resources, so the component loki.source.podlogs does not work.
crds: {create: false}
