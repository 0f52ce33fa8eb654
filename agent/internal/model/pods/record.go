package pods

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// RecordFormat is the format of the pod records that this agent writes. The first release wrote no number. A higher number comes from a
// newer picketd that ran here before a downgrade. The agent then uses the fields that it understands, and the pod keeps running.
const RecordFormat = 1

// Record is the state of a pod that survives a restart of the agent. If an older release wrote the record and a field is missing, the agent
// assumes that its value has not changed.
type Record struct {
	Format int `json:"format,omitempty"`

	Pod  *corev1.Pod `json:"pod"`
	Stop *pod.Stop   `json:"stop,omitempty"`
	// Evicted is set when the agent itself stopped the pod. The pod is Failed until the planner removes it.
	Evicted *Eviction `json:"evicted,omitempty"`
	// Retired is set when a Job's pod has finished. Pod.Status is final then.
	Retired bool `json:"retired,omitempty"`
	// Labelled is set when a user gave the pod labels or annotations that its template does not have.
	Labelled bool `json:"labelled,omitempty"`
	// Vetted is set if no release up to 1.2.0 has let a user change the pod's annotations, and Vetted13 if none up to 1.4.0 has. Older
	// releases drop them when they save the record.
	Vetted   bool `json:"vetted,omitempty"`
	Vetted13 bool `json:"vetted13,omitempty"`
	// Kept is set if the pod is older than the last change of its DaemonSet, which did not change the pod. SeenConfig is the
	// daemonset.View.Config that this refers to, if the DaemonSet has overrides. Older releases ignore both.
	Kept       bool   `json:"kept,omitempty"`
	SeenConfig string `json:"seenConfig,omitempty"`
	// Layers is set if the pod has the files of one that a shutdown has ended, see pod.Begin.
	Layers string `json:"layers,omitempty"`
	// Warm is set for a warm pod, which has never been started. It is not an API Pod.
	Warm bool `json:"warm,omitempty"`
	// Network is hostinfo.PodNetworkInputs from before a warm pod's network was created; "" with hostNetwork. Older releases ignore it.
	Network string `json:"network,omitempty"`
}

// RecordStore has one file for each pod's Record. If the state file is lost, the records still show which pods run here and why.
type RecordStore struct {
	Dir string // <uid>.json or <uid>.job is a pod's record; <uid>/ belongs to the pod's worker
}

func (s RecordStore) pathOf(p *corev1.Pod) string {
	if pod.IsOfJob(p) {
		return filepath.Join(s.Dir, string(p.UID)+jobRecordSuffix)
	}
	return filepath.Join(s.Dir, string(p.UID)+".json")
}

// SpecOf returns the spec in a pod's record, or an empty spec if the record is missing or unreadable.
func (s RecordStore) SpecOf(uid string) *corev1.PodSpec {
	for _, suffix := range []string{".json", jobRecordSuffix} {
		if r, _ := readRecord(filepath.Join(s.Dir, uid+suffix), uid); r.Pod != nil {
			return &r.Pod.Spec
		}
	}
	return &corev1.PodSpec{}
}

// readRecord reads a record. With a NewerError, the record holds what this agent understands; its Pod may be nil.
func readRecord(path, uid string) (r Record, err error) {
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, &r) // continues after a field of the wrong type
	}
	known := r.Pod != nil && string(r.Pod.UID) == uid
	switch {
	case r.Format > RecordFormat:
		if err != nil {
			r.Stop, r.Evicted = nil, nil // they could stop the pod, and may be incomplete
		}
		if !known {
			r.Pod = nil
		}
		return r, &state.NewerError{What: "the pod record " + path}
	case err == nil && !known:
		err = errors.New("the record belongs to a different pod")
	}
	return r, err
}

// readAll reads all records. It renames and reports unreadable records; the labels of their containers then decide what happens to the pods.
func (s RecordStore) readAll() (records []Record, errs []error) {
	entries, err := os.ReadDir(s.Dir)
	if err != nil {
		return nil, []error{fmt.Errorf("cannot read the pods of this host: %w", err)}
	}
	for _, e := range entries {
		uid, isRecord := strings.CutSuffix(e.Name(), ".json")
		if !isRecord {
			uid, isRecord = strings.CutSuffix(e.Name(), jobRecordSuffix)
		}
		if !isRecord {
			continue
		}
		path := filepath.Join(s.Dir, e.Name())
		r, err := readRecord(path, uid)
		if newer := (*state.NewerError)(nil); errors.As(err, &newer) {
			errs = append(errs, err)
			if r.Pod == nil {
				continue
			}
		} else if err != nil {
			errs = append(errs, fmt.Errorf("cannot read the pod record %s, which is archived with the suffix .corrupt: %w", path, err))
			_ = os.Rename(path, path+".corrupt")
			continue
		}
		records = append(records, r)
	}
	return records, errs
}

// Load fills the set from the records, and returns the errors of unreadable records.
func (s *Set) Load(now time.Time) []error {
	records, errs := s.Records.readAll()
	for _, r := range records {
		r.Pod.Generation = max(r.Pod.Generation, 1) // earlier releases set none
		h := &Pod{Record: r, statusFinal: r.Retired}
		s.Add(h)
		s.Publish(h)
	}
	s.resumeStops(now)
	return errs
}

// Leftovers returns the uids of pods that have a directory, but neither a record nor containers.
func (s RecordStore) Leftovers(known Index, byPod map[types.UID][]runtime.ContainerStatus) []string {
	entries, err := os.ReadDir(s.Dir)
	if err != nil {
		return nil // Set.Load has reported it
	}
	var uids []string
	for _, e := range entries {
		_, recorded := known[types.UID(e.Name())]
		_, used := byPod[types.UID(e.Name())]
		if e.IsDir() && !recorded && !used && uuid.Validate(e.Name()) == nil {
			uids = append(uids, e.Name())
		}
	}
	return uids
}

// Save writes a record. With durable, the record survives a power cut too.
func (s RecordStore) Save(r Record, durable bool) error {
	r.Format = RecordFormat
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := file.ReplaceState(s.pathOf(r.Pod), b, durable); err != nil {
		if in := (*fs.PathError)(nil); errors.As(err, &in) {
			err = in.Err // without the path, which has the pod's uid: the next attempt has another uid, but the same problem
		}
		return fmt.Errorf("cannot write the pod's record in %s: %w", s.Dir, err)
	}
	return nil
}

const saveRetryInterval = 5 * time.Second

// saveStopping saves the record of a pod that must stop. If the pod may stop without its record, the record is saved later.
func (s *Set) saveStopping(h *Pod, r Record, now time.Time) error {
	err := s.Records.Save(r, true)
	h.unsaved = mayStopUnsaved(err, IsBare(h.Pod))
	if h.unsaved {
		s.log.Warn("stopping a pod although its record cannot be saved", "pod", h.Pod.Name, "error", err)
		s.saveAt = now.Add(saveRetryInterval)
		return nil
	}
	return err
}

// mayStopUnsaved reports whether a pod stops although saving its record failed with err. Stopping the pod may be what frees a full disk. If
// the agent restarts before the record is saved, the pod may run again until the planner stops it again. No planner does that for a bare
// pod, whose record cannot be removed from a read-only disk either.
func mayStopUnsaved(err error, bare bool) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || (errors.Is(err, syscall.EROFS) && !bare)
}

// RetrySaves saves the records that could not be saved before.
func (s *Set) RetrySaves(now time.Time) {
	if s.saveAt.IsZero() || now.Before(s.saveAt) {
		return
	}
	s.saveAt = time.Time{}
	for _, h := range s.ByUID {
		h.unsaved = h.unsaved && s.Records.Save(h.Record, true) != nil
		if h.unsaved {
			s.saveAt = now.Add(saveRetryInterval)
		}
	}
}
