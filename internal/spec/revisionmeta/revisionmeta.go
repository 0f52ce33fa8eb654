// Package revisionmeta has the annotations with which picketd records the configuration of a revision, and a return to an earlier revision.
package revisionmeta

const (
	// AnnotationSnapshots, on a pod template, is a fingerprint that distinguishes revisions which differ only in their Contents.
	AnnotationSnapshots = "picket.io/config-snapshots"
	// AnnotationContents, on a ControllerRevision and on its pods, lists the Contents that the pods read. The API hides it on pods.
	AnnotationContents = "picket.io/config-contents"
	// AnnotationUnknown, on a ControllerRevision, lists the ConfigMaps that had changed before the revision got its Contents. So the
	// revision has later contents than those that its pods have run with.
	AnnotationUnknown = "picket.io/config-unknown"
	// AnnotationChanges, on a ControllerRevision, names the keys of ConfigMaps that changed when the revision became current.
	AnnotationChanges = "picket.io/config-changes"
	// AnnotationSkipped, on a DaemonSet, lists the contents that its ConfigMaps had when an undo or a rollback restored other contents.
	AnnotationSkipped = "picket.io/config-skipped"
	// AnnotationFailed, on a DaemonSet, marks an automatic rollback that no user has dealt with yet.
	AnnotationFailed = "picket.io/update-failed"
)

// KindSnapshot begins the key of a snapshot in the store and in backups. It is not a kind of the API.
const KindSnapshot = "ConfigSnapshot"

// SecretSnapshotInBackup precedes the key of a Secret's snapshot in a backup. Every release of the CLI then encrypts or omits the snapshot.
const SecretSnapshotInBackup = kindSecret + "/"
