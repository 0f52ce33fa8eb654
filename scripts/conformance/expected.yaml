# The specs that are expected to fail. make conformance fails if any other spec does not pass, or if one of these passes.
#
#   spec        a part of the name that matches exactly one spec
#   reason      why it fails; docs/concepts/differences.md and docs/design/kubernetes.md describe each difference
#   stopAfter   the spec only waits after this time, so it is stopped and counts as failed; with PICKET_SOAK=1 it runs to its end
#   unlessLink  the spec must pass if the kernel supports this type of network link

- spec: should manage the lifecycle of a ControllerRevision
  reason: ControllerRevisions are derived from their DaemonSet, and are read-only.
- spec: Daemon set should retry creating failed daemon pods
  reason: The spec writes a pod's status, which only the pod's host can do.
- spec: Daemon set should rollback without unnecessary restarts
  reason: The spec waits for an image that cannot be pulled to take a pod down. picket keeps the old pod.
  stopAfter: 30s
- spec: Daemon set should verify changes to a daemon set status
  reason: The status of a DaemonSet is derived from the reports of the hosts, and is read-only.
- spec: using sleep action reduce GracePeriodSeconds during runtime
  reason: The spec holds the pod with a finalizer. Finalizers do not delay a deletion.
- spec: using sleep action valid prestop hook using sleep action
  reason: The spec holds the pod with a finalizer. Finalizers do not delay a deletion.
- spec: should reject pod when the node OS doesn't match pod's OS
  reason: A pod for another operating system is rejected when it is created, not later by its host.
- spec: Pods should cap back-off at MaxContainerBackOff
  reason: Each restart delay is up to 25% shorter than in Kubernetes, and is measured from the start of the previous attempt.
  stopAfter: 2m
- spec: Pods should have their auto-restart back-off timer reset on image update
  reason: The image of an existing pod cannot be changed.
- spec: Pods should patch a pod status
  reason: The spec writes a pod's status, which only the pod's host can do.
- spec: Pods should run through the lifecycle of Pods and PodStatus
  reason: The spec changes the image and the status of an existing pod.
- spec: Pods should support pod readiness gates
  reason: Readiness gates need a writable pod status.
- spec: PodTemplates should delete a collection of pod templates
  reason: picket has no PodTemplates.
- spec: PodTemplates should replace a pod template
  reason: picket has no PodTemplates.
- spec: PodTemplates should run the lifecycle of PodTemplates
  reason: picket has no PodTemplates.
- spec: should enable privileged commands
  reason: The spec creates a dummy network link, which this kernel does not support.
  unlessLink: dummy
- spec: should not launch unsafe, but not explicitly enabled sysctls
  reason: Unsafe sysctls are allowed.
