package daemonset

// AnnotationConditionReporters is set by picketd on a Node that has conditions from daemons. Its value lists the type of each such
// condition with the DaemonSet or bare pod that wrote it: "KernelDeadlock=kube-system/detector,GPUHealthy=default/gpu-check".
const AnnotationConditionReporters = "picket.io/condition-reporters"
