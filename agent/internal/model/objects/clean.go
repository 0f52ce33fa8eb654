package objects

import (
	"crypto/sha256"
	"encoding/json"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/containertext"
	changelog "github.com/picketd/picket/internal/protocol/history"
)

// record is the body of stored failures or of a change. Both have causes.
type record interface {
	// causes returns the texts in which earlier releases have stored the output of containers.
	causes() []*string
}

type changeBody struct{ changelog.Record }

func (b *changeBody) causes() []*string { return []*string{&b.Cause, &b.Replaces.Cause} }

func (b *failuresBody) causes() (texts []*string) {
	for i := range b.Failures {
		texts = append(texts, &b.Failures[i].Message)
	}
	return texts
}

// omitContainerText cleans the causes of a record, and reports whether that has changed any.
func omitContainerText(r record) (changed bool) {
	for _, cause := range r.causes() {
		changed = changed || containertext.IsIn(*cause)
		*cause = containertext.Omit(*cause)
	}
	return changed
}

// CleanRecord returns the write that replaces stored failures or a change by the same without the output of containers. isNeeded is false
// if the object has no such output, or cannot be read.
func CleanRecord(o cluster.Object) (w cluster.Write, isNeeded bool) {
	var r record = &failuresBody{}
	if _, isChange := ParseChangeKey(o.Key); isChange {
		r = &changeBody{}
	}
	if json.Unmarshal(o.Body, r) != nil || !omitContainerText(r) {
		return w, false
	}
	body, err := json.Marshal(r)
	next := cluster.Version{Generation: o.Version.Generation + 1, Hash: sha256.Sum256(body)}
	return cluster.Write{Key: o.Key, Body: body, Version: &next, Author: "picketd"}, err == nil
}
