package objects

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
)

// The finish of a Job is a stored object that any door writes once. Its generation is the Job's birth, plus one for each new signature, so it
// is below the generations of the Job's tombstone and of later Jobs of the same name. Of concurrent writes, a failure wins. Its key has
// the Job's uid, because Jobs that were created concurrently have the same birth.

const finishKind = "JobFinish"

// EntryName returns the name of a Job's internal DaemonSet, which identifies its entry, its statuses and its stage.
func EntryName(namespace, job string) types.NamespacedName {
	return types.NamespacedName{Namespace: namespace, Name: daemonset.NameForJob(job)}
}

// WorkloadRef returns the DaemonSet or the Job that the name of an entry stands for.
func WorkloadRef(entry types.NamespacedName) manifest.Ref {
	if name, ok := daemonset.JobOf(entry.Name); ok {
		return manifest.Ref{Kind: manifest.KindJob, Namespace: entry.Namespace, Name: name}
	}
	return manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: entry.Namespace, Name: entry.Name}
}

// WorkloadKey returns the store's key of WorkloadRef.
func WorkloadKey(entry types.NamespacedName) string { return Key(WorkloadRef(entry)) }

// FinishKey returns the store's key of the finish of a Job.
func FinishKey(entry types.NamespacedName, uid types.UID) string {
	return finishKind + "/" + entry.Namespace + "/" + WorkloadRef(entry).Name + "/" + string(uid)
}

// ParseFinishKey returns the entry of a FinishKey. ok is false for other keys.
func ParseFinishKey(key string) (entry types.NamespacedName, ok bool) {
	parts := strings.Split(key, "/")
	if len(parts) != 4 || parts[0] != finishKind {
		return entry, false
	}
	return EntryName(parts[1], parts[2]), true
}

// NewFinish returns the write that finishes a Job.
func NewFinish(entry types.NamespacedName, uid types.UID, birth uint64, f *job.Finish) (cluster.Write, error) {
	body, err := json.Marshal(f)
	v := cluster.Version{Generation: birth, Hash: sha256.Sum256(body)}
	v.Hash[0] = 1
	if f.IsComplete() {
		v.Hash[0] = 0
	}
	return cluster.Write{Key: FinishKey(entry, uid), Body: body, Version: &v, Author: "picketd"}, err
}

// ReadFinish decodes a stored finish.
func ReadFinish(o cluster.Object) (*job.Finish, error) {
	f := &job.Finish{}
	if err := json.Unmarshal(o.Body, f); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	return f, nil
}

// IsOfEarlierJob reports whether a finish or a stage belongs to a Job that was deleted. stored is the object with the Job's key.
func IsOfEarlierJob(v cluster.Version, stored cluster.Object) bool {
	if stored.Deleted {
		return v.Generation < stored.Version.Generation
	}
	return v.Generation < stored.Birth
}
