// Package overwritten keeps a host's reports of writes that were acknowledged and then lost to another write.
//
// A report survives restarts. It ends when the lost write is in effect again, when the object is deleted or recreated, or after
// events.TTL. Other changes of the object do not end it: their author may not have seen the report.
package overwritten

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

const (
	// maxReports limits the stored reports. Further reports are only counted.
	maxReports = 256
	// maxMessage bounds the reports in the message, in bytes. All hosts store it.
	maxMessage = 4096
)

var bucket, key = []byte("overwritten"), []byte("reports")

// Loss is a write that was lost.
type Loss struct {
	// Lost is the lost version, Winner the version that replaced it.
	Lost, Winner cluster.Object
	// Field is the api.Clash.Field that was lost; "" if the whole version was.
	Field string
	// Text is one line for users.
	Text string
}

// report is a Loss as it is saved. It has no hash of a content: that would let a reader of the disk guess a Secret.
type report struct {
	Key   string          `json:"key"`
	Field string          `json:"field,omitempty"`
	Text  string          `json:"text"`
	At    time.Time       `json:"at"`
	Lost  cluster.Version `json:"lost"`
	// Applied means that the lost version came from another manifest than the winner.
	Applied          bool   `json:"applied,omitempty"`
	WinnerGeneration uint64 `json:"winnerGeneration"`
	WinnerDeleted    bool   `json:"winnerDeleted,omitempty"`

	lost    cluster.Object  // empty if the store no longer had it at the start
	checked cluster.Version // of the object, when it was last compared with lost
}

type saved struct {
	Reports []*report `json:"reports"`
	// Omitted counts the reports beyond maxReports; OmittedAt is the time of the last.
	Omitted   int       `json:"omitted,omitempty"`
	OmittedAt time.Time `json:"omittedAt,omitzero"`
}

// Reports are the open reports of one host. One goroutine owns them.
type Reports struct {
	db       *bbolt.DB
	store    *cluster.Store
	announce func(key, text string)

	saved
	unsaved bool
	message string
}

// Open reads the saved reports. announce records an event about an object; it is called for each saved and each new report. After an error
// the result is empty but usable.
func Open(db *bbolt.DB, store *cluster.Store, announce func(key, text string), now time.Time) (*Reports, error) {
	r := &Reports{db: db, store: store, announce: announce}
	var s saved
	err := db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(bucket); b != nil {
			return json.Unmarshal(b.Get(key), &s)
		}
		return nil
	})
	if err != nil {
		r.unsaved = true
		return r, fmt.Errorf("cannot read the reports of lost writes in %s: %w", db.Path(), err)
	}
	r.saved = s
	r.Reports = slices.DeleteFunc(r.Reports, func(one *report) bool { return one == nil })
	for _, one := range r.Reports {
		one.lost, _ = store.Replaced(one.Key, one.Lost)
	}
	r.RemoveResolved(now)
	for _, one := range r.Reports {
		announce(one.Key, one.Text)
	}
	r.message = r.buildMessage()
	return r, nil
}

// Add reports a loss, unless it is reported already. Call Save before the store forgets that the version is lost.
func (r *Reports) Add(l Loss, now time.Time) {
	if slices.ContainsFunc(r.Reports, func(one *report) bool { return one.Text == l.Text && one.Lost == l.Lost.Version }) {
		return
	}
	r.announce(l.Lost.Key, l.Text)
	if len(r.Reports) < maxReports {
		r.Reports = append(r.Reports, &report{
			Key: l.Lost.Key, Field: l.Field, Text: l.Text, At: now, Lost: l.Lost.Version, Applied: l.Lost.Content != l.Winner.Content,
			WinnerGeneration: l.Winner.Version.Generation, WinnerDeleted: l.Winner.Deleted, lost: l.Lost, checked: l.Winner.Version,
		})
	} else {
		r.Omitted, r.OmittedAt = r.Omitted+1, now
	}
	r.unsaved, r.message = true, r.buildMessage()
}

// RemoveResolved removes the reports that have ended, and reports whether there were any.
func (r *Reports) RemoveResolved(now time.Time) (ended bool) {
	expired := func(at time.Time) bool { return now.Sub(at).Abs() >= events.TTL }
	before := len(r.Reports) + r.Omitted
	r.Reports = slices.DeleteFunc(r.Reports, func(one *report) bool {
		current, ok := r.store.Get(one.Key)
		if !ok || current.Withheld || current.Version == one.checked {
			return expired(one.At)
		}
		one.checked = current.Version
		return expired(one.At) || one.resolvedBy(current)
	})
	if expired(r.OmittedAt) {
		r.Omitted, r.OmittedAt = 0, time.Time{}
	}
	ended = len(r.Reports)+r.Omitted != before
	if ended {
		r.unsaved, r.message = true, r.buildMessage()
	}
	return ended
}

// resolvedBy reports whether a version of the object ends the report.
func (r *report) resolvedBy(current cluster.Object) bool {
	switch {
	case current.Deleted:
		return !r.WinnerDeleted
	case current.Birth > r.WinnerGeneration:
		return true
	}
	lost, _, errLost := objects.Read(r.lost)
	is, _, err := objects.Read(current)
	switch {
	case errLost != nil || err != nil:
		return false
	case r.Field != "":
		return api.SameField(r.Field, lost, is)
	}
	return manifest.Hash(lost) == manifest.Hash(is) || (r.Applied && current.Content == r.lost.Content)
}

// Save writes the reports to the disk if they have changed.
func (r *Reports) Save() error {
	if !r.unsaved {
		return nil
	}
	value, err := json.Marshal(r.saved)
	if err == nil {
		err = r.db.Update(func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists(bucket)
			if err != nil {
				return err
			}
			return b.Put(key, value)
		})
	}
	if err != nil {
		return fmt.Errorf("cannot save the reports of lost writes in %s: %w", r.db.Path(), err)
	}
	r.unsaved = false
	return nil
}

// Oldest returns when the oldest open report was made; ok is false if there is none.
func (r *Reports) Oldest() (at time.Time, ok bool) {
	if len(r.Reports) == 0 {
		return at, false
	}
	return r.Reports[0].At, true
}

// Message returns one line for each report that fits, and a last line that counts the others; "" if there is no report.
func (r *Reports) Message() string { return r.message }

// buildMessage never truncates a report, because it may end in a command. The first report of each object has priority.
func (r *Reports) buildMessage() string {
	var first, further, lines []string
	seen := map[string]bool{}
	for _, one := range r.Reports {
		if seen[one.Key] {
			further = append(further, one.Text)
		} else {
			first, seen[one.Key] = append(first, one.Text), true
		}
	}
	size := 0
	for _, text := range append(first, further...) {
		if size+len(text) <= maxMessage {
			lines, size = append(lines, text), size+len(text)
		}
	}
	if all := len(r.Reports) + r.Omitted; len(lines) < all {
		more := fmt.Sprintf("%d more of %d lost writes are not shown. To list them, run: picket get events -A --field-selector reason=Overwritten", all-len(lines), all)
		if r.Omitted > 0 {
			more += fmt.Sprintf(" (%d of them may be only in the log of this host)", r.Omitted)
		}
		lines = append(lines, more)
	}
	return strings.Join(lines, "\n")
}
