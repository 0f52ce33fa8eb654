package cluster

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

const (
	// maxInline is the size up to which a record is pushed at once, in bytes. Of larger ones only the item is sent; the receiver
	// asks for the record.
	maxInline = 64 << 10
	// maxPush bounds the bytes of a message with several records. A larger record has a message of its own.
	maxPush = 1 << 20
	// maxForwarded is how many changes are pushed to neighbours at once. If there are more, for example after this host's start, the
	// neighbours may have most of them: comparisons send only what they lack.
	maxForwarded = 512
	// maxMessage bounds every message from or to another host.
	maxMessage = MaxBody + maxPush + maxInline
)

// batchDelayPerHost times the size of the fleet is how long changes for a neighbour are batched after each push, at most maxBatchDelay. In
// a large fleet something changes all the time, and a message costs more than the few changes in it.
const (
	batchDelayPerHost = 50 * time.Microsecond
	maxBatchDelay     = 20 * time.Millisecond
)

// outbox lists the elements to send to a neighbour. Their state is read when they are sent, so that many changes of one element
// need one message.
type outbox struct {
	pending  map[element]bool
	draining bool
}

type element struct {
	set int
	key string
}

// publish sends changed elements to all neighbours except one, or compares with them, and gossips the new digests.
func (r *Replication) publish(set int, keys []string, except string) {
	if len(keys) == 0 {
		return
	}
	for _, node := range r.neighbours() {
		switch {
		case node == except:
		case len(keys) > maxForwarded:
			r.compareSoon(node)
		default:
			r.enqueue(node, set, keys)
		}
	}
	r.broadcastDigests()
}

// enqueue adds elements to a neighbour's outbox and starts sending if necessary.
func (r *Replication) enqueue(node string, set int, keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	o := r.outboxes[node]
	if o == nil {
		o = &outbox{pending: map[element]bool{}}
		r.outboxes[node] = o
	}
	for _, key := range keys {
		o.pending[element{set, key}] = true
	}
	if !o.draining && len(o.pending) > 0 {
		o.draining = true
		r.calls.Go(func() error { r.drainOutbox(node, o); return nil })
	}
}

// drainOutbox sends until the outbox is empty. If the neighbour does not answer, drain drops the elements: a comparison sends them once
// it answers again.
func (r *Replication) drainOutbox(node string, o *outbox) {
	for {
		r.mu.Lock()
		if d := r.peerStates[node]; d != nil && d.failures > 0 {
			clear(o.pending)
		}
		if len(o.pending) == 0 || r.ctx.Err() != nil {
			o.draining = false
			delete(r.outboxes, node)
			r.mu.Unlock()
			return
		}
		batch := make([]element, 0, len(o.pending))
		for e := range o.pending {
			batch = append(batch, e)
		}
		clear(o.pending)
		r.mu.Unlock()
		if err := r.pushBatch(node, batch); err != nil && r.ctx.Err() == nil {
			r.recordFailedCall(node, "cannot push to a neighbour", err)
		}
		r.waitForBatch()
	}
}

// waitForBatch delays the next push to a neighbour, except in a small fleet.
func (r *Replication) waitForBatch() {
	r.mu.Lock()
	pause := min(time.Duration(r.otherHosts)*batchDelayPerHost, maxBatchDelay)
	r.mu.Unlock()
	if pause < time.Millisecond {
		return
	}
	select {
	case <-time.After(pause):
	case <-r.ctx.Done():
	}
}

// pushBatch sends elements in as few messages as possible, then the large records that the neighbour asks for.
func (r *Replication) pushBatch(node string, batch []element) error {
	slices.SortFunc(batch, func(a, b element) int { // objects first: statuses refer to them; then the statuses of one host together
		return cmp.Or(a.set-b.set, strings.Compare(a.key, b.key))
	})
	wanted, err := r.pushAll(node, batch, maxInline)
	if err != nil || len(wanted) == 0 {
		return err
	}
	offered := map[element]bool{}
	for _, e := range batch {
		offered[e] = true
	}
	var large []element
	for _, key := range wanted {
		e := element{setObjects, key}
		if !offered[e] { // or it was asked for twice
			return errUnexpectedResponse
		}
		delete(offered, e)
		large = append(large, e)
	}
	_, err = r.pushAll(node, large, maxMessage)
	return err
}

// pushMessage collects records to push, and items of the records that are too large.
type pushMessage struct {
	records, items []byte
	count          int
}

func (r *Replication) pushAll(node string, batch []element, inline int) (wanted []string, err error) {
	var p pushMessage
	flush := func() error {
		if p.count == 0 {
			return nil
		}
		r.stats.pushes.Add(1)
		answer, err := r.call(r.ctx, node, pathPush, append(wire.AppendBytes(nil, p.records), p.items...), maxPush)
		if err != nil {
			return err
		}
		more, err := wire.DecodeKeys(answer)
		wanted = append(wanted, more...)
		p = pushMessage{}
		return err
	}
	to := r.roster.signerFor(node)
	for e, data := range r.sets.encodeRecords(batch, to) {
		along, size := len(data) <= inline || e.set != setObjects, len(e.key)+merkle.ItemOverhead
		if along {
			size += len(data)
		}
		if p.count == wire.MaxElements || len(p.records)+len(p.items)+size > maxPush {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		p.count++
		if along {
			p.records = wire.AppendRecord(p.records, wire.Record{Set: byte(e.set), Key: e.key, Data: data})
			continue
		}
		r.sets[e.set].withTree(func(s *merkle.Tree) {
			if i, ok := s.Get(e.key); ok {
				p.items = merkle.AppendItem(p.items, i)
			}
		})
	}
	return wanted, flush()
}

// receivePush merges a neighbour's records and returns the keys of the large objects to send.
func (r *Replication) receivePush(from string, body []byte) ([]byte, error) {
	f := &wire.Reader{Rest: body}
	news := f.Bytes()
	if f.Failed {
		return nil, errors.New("the records are cut off")
	}
	records, err := wire.DecodeRecords(news, setCount)
	if err != nil {
		return nil, err
	}
	offered, err := merkle.DecodeItems(f.Rest)
	if err != nil {
		return nil, err
	}
	if _, err := r.mergeRecords(from, records, true); err != nil {
		return nil, err
	}
	r.dropKnown(from, records)
	var wanted []byte
	for _, i := range offered {
		if r.mayBeNewer(i) {
			r.ahead.recordVersion(i)
			wanted = wire.AppendBytes(wanted, i.Key)
		}
	}
	return wanted, nil
}

// dropKnown removes the statuses that a neighbour has just sent from that neighbour's outbox.
func (r *Replication) dropKnown(from string, records []wire.Record) {
	r.mu.Lock() // held throughout, so that a newer status is enqueued after the removal
	defer r.mu.Unlock()
	o := r.outboxes[from]
	if o == nil || len(o.pending) == 0 {
		return
	}
	r.sets[setStatuses].withTree(func(s *merkle.Tree) {
		for _, rec := range records {
			e := element{setStatuses, rec.Key}
			if int(rec.Set) != e.set || !o.pending[e] {
				continue
			}
			if i, ok := s.Get(rec.Key); ok && i.Digest == merkle.DigestOf(rec.Data) {
				delete(o.pending, e)
			}
		}
	})
}

// mayBeNewer reports whether another host's object may be newer than the one here.
func (r *Replication) mayBeNewer(i merkle.Item) bool {
	mine, ok := r.config.Store.Get(i.Key)
	order := mine.Version.Generation
	return !ok || i.Sequence > order || i.Sequence == order && i.Digest != digestOfObject(mine)
}
