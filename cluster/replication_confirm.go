package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/cluster/internal/wire"
)

// Replication does not report which hosts have received a change. An administrator who withdraws access needs to know, so the host that
// made the change sends it to other hosts directly, and each responds whether the change is in effect there.

// The request to pathConfirm is a kind and a record or a notice. The answer is one byte.
const (
	confirmObject   = 1
	confirmDeletion = 2

	answerRefused  = 0
	answerInMemory = 1
	answerSaved    = 2
)

const (
	// confirmAlive and confirmFailed are the timeouts for a host that gossip considers alive or failed.
	confirmAlive  = 5 * time.Second
	confirmFailed = time.Second
	// confirmWithin bounds the time for all hosts.
	confirmWithin = 30 * time.Second
	// confirmAtOnce is how many hosts are asked at the same time.
	confirmAtOnce = 128
)

// ErrNotInEffect means that a host answers, but has not applied a change.
var ErrNotInEffect = errors.New("the host is reachable, but has not applied the change")

// Confirmation is a host's answer.
type Confirmation struct {
	Node string
	// Err is why the change may not be in effect on the host; nil if it is.
	Err error
	// Saved means that the change is on the host's disk too.
	Saved bool
}

type confirmable struct {
	request []byte
	local   func() byte // returns this host's answer
}

// ConfirmObject sends the current version of a small object to hosts, and returns their answers in the same order. This
// host may be one of them.
func (r *Replication) ConfirmObject(ctx context.Context, key string, hosts []string) []Confirmation {
	o, _ := r.config.Store.Get(key)
	o = o.withoutContent()
	return r.collectConfirmations(ctx, hosts, confirmable{
		request: wire.AppendRecord([]byte{confirmObject}, wire.Record{Set: setObjects, Key: key, Data: encode(o)}),
		local:   func() byte { return r.config.Store.confirmationOf(o) },
	})
}

// ConfirmDeletion sends the deletion of a host to other hosts, and returns their answers in the same order.
func (r *Replication) ConfirmDeletion(ctx context.Context, deleted string, hosts []string) []Confirmation {
	n := r.roster.noticesOf(deleted)[sourceDoors]
	return r.collectConfirmations(ctx, hosts, confirmable{
		request: appendNotice([]byte{confirmDeletion}, n),
		local:   func() byte { return r.roster.confirmationOf(n) },
	})
}

func (r *Replication) collectConfirmations(ctx context.Context, hosts []string, c confirmable) []Confirmation {
	ctx, cancel := context.WithTimeout(ctx, confirmWithin)
	defer cancel()
	answers := make([]Confirmation, len(hosts))
	var group errgroup.Group
	group.SetLimit(confirmAtOnce)
	for i, node := range hosts {
		group.Go(func() error {
			answer, err := r.requestConfirmation(ctx, node, c)
			if err == nil && answer == answerRefused {
				err = ErrNotInEffect
			}
			answers[i] = Confirmation{Node: node, Err: err, Saved: answer == answerSaved}
			return nil
		})
		if (i+1)%confirmAtOnce == 0 {
			r.config.Peers.Close() // a connection to every host of a large fleet would take much memory
		}
	}
	_ = group.Wait()
	return answers
}

func (r *Replication) requestConfirmation(ctx context.Context, node string, c confirmable) (byte, error) {
	if node == r.config.Node {
		return c.local(), nil
	}
	within := confirmFailed
	if r.config.Membership.members.isAlive(node) {
		within = confirmAlive
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	answer, err := r.call(ctx, node, pathConfirm, c.request, 1)
	switch {
	case err != nil:
		return answerRefused, err
	case len(answer) != 1 || answer[0] > answerSaved:
		return answerRefused, errUnexpectedResponse
	}
	return answer[0], nil
}

// answerConfirm merges the change in a request, and returns whether it is in effect.
func (r *Replication) answerConfirm(from string, body []byte) ([]byte, error) {
	switch {
	case len(body) == 0:
	case body[0] == confirmObject:
		record, o, err := decodeOneObject(body[1:])
		if err != nil {
			return nil, err
		}
		_, _ = r.mergeRecords(from, []wire.Record{record}, true) // the answer shows a failure
		return []byte{r.config.Store.confirmationOf(o)}, nil
	case body[0] == confirmDeletion:
		rest := &wire.Reader{Rest: body[1:]}
		n, err := readNotice(rest)
		if err == nil {
			err = r.config.Membership.mergeNotices(encodeNotice(n))
		}
		return []byte{r.roster.confirmationOf(n)}, err
	}
	return nil, errors.New("cannot confirm an unknown kind of change")
}

func decodeOneObject(b []byte) (wire.Record, Object, error) {
	records, err := wire.DecodeRecords(b, setObjects+1)
	if err != nil {
		return wire.Record{}, Object{}, err
	}
	if len(records) != 1 {
		return wire.Record{}, Object{}, fmt.Errorf("the message has %d objects instead of one", len(records))
	}
	o, err := decode(records[0].Key, records[0].Data)
	return records[0], o, err
}

// confirmationOf reports whether an object, or a later version of it, is in effect and saved.
func (x *objectIndex) confirmationOf(o Object) byte {
	current, ok := x.Get(o.Key)
	return answerOf(ok && current.Version.Compare(o.Version) >= 0, x.isSaved(o.Key))
}

// confirmationOf reports whether a host's deletion is in effect and saved.
func (r *Roster) confirmationOf(deletion Notice) byte {
	return answerOf(r.Refused(deletion.Node, time.Unix(deletion.Issued, 0)), r.isSaved(deletion.Node))
}

func answerOf(inEffect, saved bool) byte {
	switch {
	case !inEffect:
		return answerRefused
	case !saved:
		return answerInMemory
	}
	return answerSaved
}
