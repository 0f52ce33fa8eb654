// Package revisionmeta has the annotations with which picketd records the configuration of a revision, and a return to an earlier revision.
package revisionmeta

const (
	// AnnotationSnapshots, on a pod template and on its ControllerRevision, lists the contents of the revision's ConfigMaps.
	AnnotationSnapshots = "picket.io/config-snapshots"
	// AnnotationSkipped, on a DaemonSet, lists the contents that its ConfigMaps had when an undo or a rollback restored other contents.
	AnnotationSkipped = "picket.io/config-skipped"
	// AnnotationFailed, on a DaemonSet, marks an automatic rollback that no user has dealt with yet.
	AnnotationFailed = "picket.io/update-failed"
)

// ConditionOutdated is the condition of a DaemonSet whose current revision has earlier contents than its ConfigMaps.
const ConditionOutdated = "ConfigOutdated"
