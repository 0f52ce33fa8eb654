package cluster

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// maxInline is the size in bytes up to which a record is pushed. For a larger record only the item is sent, and the receiver requests
	// the record.
	maxInline = 64 << 10
	// maxPush bounds the bytes of a message with several records. A larger record has a message of its own.
	maxPush = 1 << 20
	// maxForwarded is how many changes are pushed to neighbours at once. If there are more, for example after this host's start, the
	// neighbours may have most of them: comparisons send only what they lack.
	maxForwarded = 512
	// minQueried is the number of waiting elements from which a neighbour on the ring is first asked what it has.
	minQueried = 16
	// maxMessage bounds every message from or to another host.
	maxMessage = MaxBody + maxPush + maxInline
)

// pusher sends changed elements to other hosts, with one outbox and one goroutine for each host that has pending elements.
type pusher struct {
	*replicationEnv
	scheduler *scheduler

	mu       sync.Mutex
	outboxes map[string]*outbox
}

// outbox lists the elements to send to a neighbour. Their state is read when they are sent, so that many changes of one element
// need one message.
type outbox struct {
	pending  map[element]bool
	draining bool
	urgent   chan struct{} // ends the pause between two pushes of statuses
}

type element struct {
	set int
	key string
}

// publish sends changed elements to all neighbours except some, or compares with them, and gossips the new digests.
func (p *pusher) publish(set int, keys []string, except ...string) {
	if len(keys) == 0 {
		return
	}
	for _, node := range p.scheduler.neighbours() {
		switch {
		case slices.Contains(except, node):
		case len(keys) > maxForwarded:
			p.scheduler.compareSoon(node)
		default:
			p.enqueue(node, set, keys, set == setObjects)
		}
	}
	p.scheduler.announceDigests()
}

// enqueue adds elements to a host's outbox. Unless they are urgent, they may wait for more elements; see pace.
func (p *pusher) enqueue(node string, set int, keys []string, urgent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(keys) == 0 || p.ctx.Err() != nil {
		return
	}
	o := p.outboxes[node]
	if o == nil {
		o = &outbox{pending: map[element]bool{}, urgent: make(chan struct{}, 1)}
		p.outboxes[node] = o
	}
	for _, key := range keys {
		o.pending[element{set, key}] = true
	}
	if urgent {
		chans.Signal(o.urgent)
	}
	if !o.draining {
		o.draining = true
		p.start(func() { p.drainOutbox(node, o) })
	}
}

func (p *pusher) queued() (count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.outboxes {
		count += len(o.pending)
	}
	return count
}

// drainOutbox sends until the outbox is empty. If the neighbour does not answer, it drops the elements: a comparison sends them once
// it answers again.
func (p *pusher) drainOutbox(node string, o *outbox) {
	for {
		p.mu.Lock()
		if p.scheduler.isFailing(node) {
			clear(o.pending)
		}
		if len(o.pending) == 0 || p.ctx.Err() != nil {
			o.draining = false
			delete(p.outboxes, node)
			p.mu.Unlock()
			return
		}
		batch := slices.Collect(maps.Keys(o.pending))
		clear(o.pending)
		select {
		case <-o.urgent:
		default:
		}
		p.mu.Unlock()
		if err := p.pushBatch(node, p.withoutDelivered(node, batch)); err != nil && p.ctx.Err() == nil {
			p.scheduler.recordFailedCall(node, "cannot push changes to a peer", err)
		}
		p.pauseAfterPush(node, o)
	}
}

// withoutDelivered removes the statuses that a neighbour on the ring has received through the tree while they waited here. Asking costs as
// much as sending a few statuses. If the neighbour does not answer, the push reports that.
func (p *pusher) withoutDelivered(node string, batch []element) []element {
	if len(batch) < minQueried || !p.scheduler.isOnlyOnRing(node) {
		return batch
	}
	answer, err := p.requestGroups(p.ctx, node)
	theirs, invalid := decodeGroups(answer)
	if err != nil || invalid != nil {
		return batch
	}
	var differing []int
	if groups := theirs[setStatuses]; groups != nil {
		p.sets[setStatuses].withTree(func(t *merkle.Tree) { differing = merkle.Differing(t.EncodeGroups(), groups) })
	}
	return slices.DeleteFunc(batch, func(e element) bool {
		return e.set == setStatuses && !slices.Contains(differing, int(merkle.BucketOf(e.key)/merkle.GroupSize))
	})
}

func (p *pusher) pauseAfterPush(node string, o *outbox) {
	pace := p.scheduler.paceFor(node)
	if pace.push >= time.Millisecond { // not worth it in a small fleet
		chans.Sleep(p.ctx, pace.push)
	}
	if pace.statuses > 0 {
		select {
		case <-time.After(pace.statuses):
		case <-o.urgent:
		case <-p.ctx.Done():
		}
	}
}

// flushTimeout bounds the wait for the last pushes when the agent stops.
const flushTimeout = 200 * time.Millisecond

// flush sends the statuses that wait for the end of a pause. The last statuses of a host report that it is shutting down.
func (p *pusher) flush() {
	if p.scheduler.paceFor("").statuses == 0 {
		return
	}
	for began := time.Now(); time.Since(began) < flushTimeout && p.endPauses(); {
		time.Sleep(flushTimeout / 20)
	}
}

// endPauses ends the pauses of all outboxes, and reports whether there are any outboxes.
func (p *pusher) endPauses() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.outboxes {
		chans.Signal(o.urgent)
	}
	return len(p.outboxes) > 0
}

// pushBatch sends elements in as few messages as possible, then the large records that the neighbour asks for.
func (p *pusher) pushBatch(node string, batch []element) error {
	slices.SortFunc(batch, func(a, b element) int { // objects first: statuses refer to them; then the statuses of one host together
		return cmp.Or(a.set-b.set, strings.Compare(a.key, b.key))
	})
	wanted, err := p.pushAll(node, batch, maxInline)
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
	_, err = p.pushAll(node, large, maxMessage)
	return err
}

// pushMessage collects records to push, and items of the records that are too large.
type pushMessage struct {
	records, items []byte
	count          int
}

func (p *pusher) pushAll(node string, batch []element, inline int) (wanted []string, err error) {
	var m pushMessage
	flush := func() error {
		if m.count == 0 {
			return nil
		}
		p.stats.pushes.Add(1)
		answer, err := p.call(p.ctx, node, pathPush, append(wire.AppendBytes(nil, m.records), m.items...), maxPush)
		if err != nil {
			return err
		}
		more, err := wire.DecodeKeys(answer)
		wanted = append(wanted, more...)
		m = pushMessage{}
		return err
	}
	to := p.roster.signerFor(node)
	for e, data := range p.sets.encodeRecords(batch, to) {
		inlined, size := len(data) <= inline || e.set != setObjects, len(e.key)+merkle.ItemOverhead
		if inlined {
			size += len(data)
		}
		if m.count == wire.MaxElements || len(m.records)+len(m.items)+size > maxPush {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		m.count++
		if inlined {
			m.records = wire.AppendRecord(m.records, wire.Record{Set: byte(e.set), Key: e.key, Data: data})
			continue
		}
		p.sets[e.set].withTree(func(s *merkle.Tree) {
			if i, ok := s.Get(e.key); ok {
				m.items = merkle.AppendItem(m.items, i)
			}
		})
	}
	return wanted, flush()
}

// receivePush merges a neighbour's records and returns the keys of the large objects to send.
func (r *Replication) receivePush(from string, body []byte) ([]byte, error) {
	f := &wire.Reader{Rest: body}
	encoded := f.Bytes()
	if f.Failed {
		return nil, errors.New("the records are truncated")
	}
	records, err := wire.DecodeRecords(encoded, setCount)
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
	r.pusher.dropKnown(from, records)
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
func (p *pusher) dropKnown(from string, records []wire.Record) {
	p.mu.Lock() // held throughout, so that a newer status is enqueued after the removal
	defer p.mu.Unlock()
	o := p.outboxes[from]
	if o == nil || len(o.pending) == 0 {
		return
	}
	p.sets[setStatuses].withTree(func(s *merkle.Tree) {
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

func (r *Replication) mayBeNewer(i merkle.Item) bool {
	mine, ok := r.config.Store.Get(i.Key)
	order := mine.Version.Generation
	return !ok || i.Sequence > order || (i.Sequence == order && i.Digest != digestOfObject(mine))
}
