package fleetinfo

// AnnotationPodRangeOverlap is on a Node whose pod range overlaps another network without a known harm. Its value is a message for users.
const AnnotationPodRangeOverlap = "picket.io/pod-range-overlap"
