package objects

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Stage is the progress of an update in waves (daemonset.Stage). As for an Exclusion, all its data is encoded in the object's version:
// doors that write the same stage write the same object, and the highest stage wins. It belongs to a revision and its waves, so it survives
// DaemonSet versions that change neither.
//
//	generation: the DaemonSet's; hash: the first 16 bytes of the DaemonSet's | daemonset.Common.Changes 4 | epoch 2 | number 2 | plan 8
//
// The highest bit of the number is set if the wave has failed its check, so that a failure wins over a concurrent end of the wave.
// The epoch is incremented when a stage must replace a higher stage that belongs to a lost write, or whose signature is refused.
type Stage cluster.Version

const (
	stageKind  = "Stage"
	stageEpoch = excludedFrom
	stagePlan  = stageEpoch + 4
	bitFailed  = 0x8000
)

// Plan identifies the revision, the config and the waves of an update.
type Plan [8]byte

// NewPlan returns the plan of a revision. waves is the value of protect.Waves, followed by the query of their check;
// config is daemonset.View.Config.
func NewPlan(ds types.UID, revision, config, waves string) Plan {
	sum := sha256.Sum256([]byte(strings.Join([]string{string(ds), revision, config, waves}, "\x00")))
	return Plan(sum[:8])
}

// StageKey returns the store's key of the stage of a DaemonSet's updates.
func StageKey(ds types.NamespacedName) string { return stageKind + "/" + ds.String() }

// ParseStageKey is the inverse of StageKey. ok is false for other keys.
func ParseStageKey(key string) (ds types.NamespacedName, ok bool) {
	return parseDaemonSetKey(stageKind, key)
}

func parseDaemonSetKey(kind, key string) (ds types.NamespacedName, ok bool) {
	parts := strings.Split(key, "/")
	if len(parts) != 3 || parts[0] != kind {
		return ds, false
	}
	return types.NamespacedName{Namespace: parts[1], Name: parts[2]}, true
}

// NewStage returns a stage for the version in a view. ok is false if the stored stage belongs to a later version.
func NewStage(c daemonset.Common, plan Plan, number uint, stored Stage) (s Stage, ok bool) {
	s = Stage(NewExclusion(c, 0, 0))
	binary.BigEndian.PutUint16(s.Hash[stageEpoch+2:], uint16(number))
	copy(s.Hash[stagePlan:], plan[:])
	if cluster.Version(stored).Compare(cluster.Version(s)) >= 0 {
		binary.BigEndian.PutUint16(s.Hash[stageEpoch:], binary.BigEndian.Uint16(stored.Hash[stageEpoch:])+1)
	}
	return s, cluster.Version(s).Compare(cluster.Version(stored)) > 0
}

// NewFailedStage is NewStage for a wave that has failed its check.
func NewFailedStage(c daemonset.Common, plan Plan, number uint, stored Stage) (s Stage, ok bool) {
	return NewStage(c, plan, number|bitFailed, stored)
}

// Renewed returns the same stage with the next epoch, which replaces s.
func (s Stage) Renewed() Stage {
	binary.BigEndian.PutUint16(s.Hash[stageEpoch:], binary.BigEndian.Uint16(s.Hash[stageEpoch:])+1)
	return s
}

func (s Stage) Write(ds types.NamespacedName) cluster.Write {
	return cluster.Write{Key: StageKey(ds), Version: (*cluster.Version)(&s), Author: "picketd"}
}

// Number returns the number of the stage, or 0 if the stage belongs to another plan: the update has then not begun.
func (s Stage) Number(plan Plan) uint { return s.numberBits(plan) &^ bitFailed }

// IsLastSince reports whether the stage is the last one of some waves, and was written for a generation of the DaemonSet or a later one.
func (s Stage) IsLastSince(generation int64, waves int) bool {
	stage := daemonset.Stage{Waves: uint(waves), Number: s.Number(Plan(s.Hash[stagePlan:]))}
	return s.Generation >= uint64(generation) && (waves == 0 || stage.IsLast())
}

// HasFailed reports whether the wave of the stage has failed its check.
func (s Stage) HasFailed(plan Plan) bool { return s.numberBits(plan)&bitFailed != 0 }

func (s Stage) numberBits(plan Plan) uint {
	if Plan(s.Hash[stagePlan:]) != plan {
		return 0
	}
	return uint(binary.BigEndian.Uint16(s.Hash[stageEpoch+2:]))
}

// Identity returns the stage's version as a text, for daemonset.Stage.
func (s Stage) Identity() string {
	return string(binary.BigEndian.AppendUint64(nil, s.Generation)) + string(s.Hash[:])
}
