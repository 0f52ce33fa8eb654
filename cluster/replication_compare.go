package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

var errElementsMissing = errors.New("the peer did not send the requested elements")

// errUnexpectedResponse reports an answer that does not fit the request.
var errUnexpectedResponse = errors.New("the peer's response does not match the request")

// compareWith finds the differences between this host's sets and another's, and sends and fetches what is missing. Equal parts cost
// only their digests. differed reports that a set differed, gained the number of elements received.
func (r *Replication) compareWith(ctx context.Context, node string) (differed bool, gained int, err error) {
	r.stats.rounds.Add(1)
	answer, err := r.requestGroups(ctx, node)
	if err == nil && len(answer) > 0 {
		waited, done := r.awaitBacklog(ctx)
		defer done()
		if waited {
			answer, err = r.requestGroups(ctx, node)
		}
	}
	if err != nil || len(answer) == 0 {
		return false, 0, err
	}
	r.stats.differing.Add(1)
	theirs, err := decodeGroups(answer)
	for set, groups := range theirs {
		if groups == nil {
			continue
		}
		n, failed := r.compareSet(ctx, node, set, groups)
		gained += n
		err = errors.Join(err, failed) // with a full disk objects fail, but statuses are in memory
		if ctx.Err() != nil || errors.Is(failed, errUnexpectedResponse) {
			break
		}
	}
	return true, gained, err
}

func (e *replicationEnv) requestGroups(ctx context.Context, node string) ([]byte, error) {
	digest := e.sets.digest()
	return e.call(ctx, node, pathCompare, digest[:], int64(setCount*(1+merkle.GroupCount*merkle.DigestLength)))
}

// decodeGroups decodes the result of answerCompare. The digests of an equal set are nil.
func decodeGroups(answer []byte) (groups [setCount][]byte, err error) {
	f, next := &wire.Reader{Rest: answer}, 0
	for len(f.Rest) > 0 {
		set, digests := f.Take(1), f.Take(uint64(merkle.GroupCount*merkle.DigestLength))
		if f.Failed || int(set[0]) >= setCount || int(set[0]) < next { // each set once
			return groups, errUnexpectedResponse
		}
		groups[set[0]], next = digests, int(set[0])+1
	}
	return groups, nil
}

// answerCompare returns the group digests of the sets that differ, and nothing if all are equal.
func (sets *replicas) answerCompare(body []byte) ([]byte, error) {
	if len(body) < rootsLength || len(body) > maxSets*merkle.DigestLength || len(body)%merkle.DigestLength != 0 { // a later release may have more sets
		return nil, errors.New("the digest has the wrong length")
	}
	var answer []byte
	for i, set := range sets {
		set.withTree(func(s *merkle.Tree) {
			if theirs := merkle.Digest(body[i*merkle.DigestLength:]); s.RootDigest() != theirs {
				answer = append(append(answer, byte(i)), s.EncodeGroups()...)
			}
		})
	}
	return answer, nil
}

func (r *Replication) compareSet(ctx context.Context, node string, set int, theirs []byte) (gained int, err error) {
	request := []byte{byte(set)}
	r.sets[set].withTree(func(s *merkle.Tree) {
		for _, group := range merkle.Differing(s.EncodeGroups(), theirs) {
			request = append(request, byte(group))
		}
	})
	if len(request) == 1 {
		return 0, nil
	}
	answer, err := r.call(ctx, node, pathBuckets, request, int64(len(request)-1)*merkle.GroupSize*int64(merkle.DigestLength))
	if err != nil {
		return 0, err
	}
	if len(answer) != (len(request)-1)*merkle.GroupSize*merkle.DigestLength {
		return 0, errUnexpectedResponse
	}
	var buckets []uint16
	r.sets[set].withTree(func(s *merkle.Tree) {
		for i, group := range request[1:] {
			for _, place := range merkle.Differing(s.EncodeBuckets(group), answer[i*merkle.GroupSize*merkle.DigestLength:][:merkle.GroupSize*merkle.DigestLength]) {
				buckets = append(buckets, uint16(group)*merkle.GroupSize+uint16(place))
			}
		}
	})
	return r.reconcileBuckets(ctx, node, set, buckets)
}

// answerBuckets returns the bucket digests of some groups.
func (sets *replicas) answerBuckets(body []byte) ([]byte, error) {
	set, rest, err := splitSet(body)
	if err == nil && (len(rest) > merkle.GroupCount || slices.ContainsFunc(rest, func(group byte) bool { return group >= merkle.GroupCount })) {
		err = errors.New("the request contains unknown groups")
	}
	if err != nil {
		return nil, err
	}
	var answer []byte
	sets[set].withTree(func(s *merkle.Tree) {
		for _, group := range rest {
			answer = append(answer, s.EncodeBuckets(group)...)
		}
	})
	return answer, nil
}

func splitSet(body []byte) (set int, rest []byte, err error) {
	if len(body) < 1 || int(body[0]) >= setCount {
		return 0, nil, errors.New("the request contains an unknown set")
	}
	return int(body[0]), body[1:], nil
}

const (
	// maxListed bounds the bytes of the items that are listed before their elements are fetched. It fits all statuses of a large fleet,
	// because lists are in hash order and a host's statuses are verified faster if they arrive together.
	maxListed = 16 << 20
	// fetchedAtOnce is how many elements are requested at once. That many statuses fit into one response.
	fetchedAtOnce = 4096
	// manyElements is the threshold of a bulk fetch, which a host needs after a start or a network partition. The host fetches from one
	// host at a time. Nobody pushes that many elements, because several hosts would do so at once. The host does not forward them either,
	// because its neighbours probably have them; it compares with the neighbours again.
	manyElements = 1024
	// awaitFetch is how long a bulk fetch waits for another one to finish.
	awaitFetch = 5 * time.Second
)

func (r *Replication) reconcileBuckets(ctx context.Context, node string, set int, buckets []uint16) (gained int, err error) {
	after, all, useless := "", len(buckets) == 0, 0
	for !all {
		var theirs []merkle.Item
		last := after
		for size := 0; !all && size < maxListed; {
			var page []merkle.Item
			page, all, err = r.requestItems(ctx, node, set, buckets, last)
			if err != nil {
				return gained, err
			}
			for _, i := range page {
				size += len(i.Key) + merkle.ItemOverhead
				last = i.Key
			}
			theirs = append(theirs, page...)
		}
		if all {
			last = ""
		}
		n, unused, err := r.exchangeElements(ctx, node, set, buckets, after, last, theirs)
		gained += n
		useless += unused
		if err == nil && useless > maxUselessElements {
			err = errUseless
		}
		if err != nil {
			return gained, err
		}
		after = last
	}
	return gained, nil
}

// exchangeElements sends and fetches the elements that differ from another host's items. unused is the number of elements that were
// requested without any gain.
func (r *Replication) exchangeElements(ctx context.Context, node string, set int, buckets []uint16, after, last string, theirs []merkle.Item) (gained, unused int, err error) {
	fetch, give := r.diffItems(set, buckets, after, last, theirs)
	merged := 0
	if len(fetch) > manyElements {
		defer func() {
			if merged > 0 {
				r.scheduler.compareWithNeighbours(node)
			}
		}()
		select {
		case r.bulkFetch <- struct{}{}:
			defer func() { <-r.bulkFetch }()
		case <-time.After(awaitFetch):
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		}
		lacked := len(fetch)
		fetch, give = r.diffItems(set, buckets, after, last, theirs)
		gained = lacked - len(fetch) // another comparison has fetched them
	}
	if len(give) > manyElements {
		give = nil
		r.scheduler.announceDigests() // then the other host compares, and fetches them
	}
	r.pusher.enqueue(node, set, give, set == setObjects)
	r.config.Store.sortUrgentFirst(fetch)
	for keys := range slices.Chunk(fetch, fetchedAtOnce) {
		n, err := r.fetchElements(ctx, node, set, keys, len(fetch) > manyElements)
		merged += n
		if n == 0 {
			unused += len(keys)
		}
		if err != nil || unused > maxUselessElements {
			return gained + merged, unused, err
		}
	}
	return gained + merged, unused, nil
}

// requestItems requests one page of the items in some buckets, starting after a key. all reports the last page. The request is set 1 |
// key | buckets 2 ..., the answer all 1 | items.
func (r *Replication) requestItems(ctx context.Context, node string, set int, buckets []uint16, after string) (theirs []merkle.Item, all bool, err error) {
	request := wire.AppendBytes([]byte{byte(set)}, after)
	for _, bucket := range buckets {
		request = binary.BigEndian.AppendUint16(request, bucket)
	}
	answer, err := r.callChecked(ctx, node, peerRequest{
		path: pathItems, body: request, limit: 1 + maxPush + wire.MaxKey + int64(merkle.ItemOverhead), compress: len(buckets) > manyElements,
	})
	if err != nil {
		return nil, false, err
	}
	if len(answer) == 0 || answer[0] > 1 {
		return nil, false, errUnexpectedResponse
	}
	theirs, err = merkle.DecodeItems(answer[1:])
	if err != nil {
		return nil, false, err
	}
	for _, i := range theirs {
		if _, asked := slices.BinarySearch(buckets, merkle.BucketOf(i.Key)); !asked || (after != "" && merkle.CompareKeys(i.Key, after) <= 0) {
			return nil, false, errUnexpectedResponse
		}
		after = i.Key
	}
	all = answer[0] == 1
	if !all && len(theirs) < wire.MaxElements && len(answer) < maxPush/3 { // the sender counts its bytes differently, so a full page may be somewhat smaller
		return nil, false, errors.New("the peer's pages are too small")
	}
	return theirs, all, nil
}

// answerItems returns one page of the items in some buckets.
func (sets *replicas) answerItems(body []byte) ([]byte, error) {
	set, rest, err := splitSet(body)
	if err != nil {
		return nil, err
	}
	f := &wire.Reader{Rest: rest}
	after := f.Bytes()
	if f.Failed || len(after) > wire.MaxKey || len(f.Rest)%2 != 0 || len(f.Rest) > 2*merkle.BucketCount {
		return nil, errors.New("the request contains unknown buckets")
	}
	var buckets []uint16
	for rest := f.Rest; len(rest) > 0; rest = rest[2:] {
		bucket := binary.BigEndian.Uint16(rest)
		if bucket >= merkle.BucketCount || (len(buckets) > 0 && bucket <= buckets[len(buckets)-1]) {
			return nil, errors.New("the requested buckets are not sorted")
		}
		buckets = append(buckets, bucket)
	}
	answer := []byte{0}
	sets[set].withTree(func(s *merkle.Tree) {
		list, all := s.List(buckets, string(after), "", maxPush)
		if all {
			answer[0] = 1
		}
		for _, i := range list {
			answer = merkle.AppendItem(answer, i)
		}
	})
	return answer, nil
}

// diffItems returns the keys to fetch from another host and those to send to it, among the elements of some buckets after one key and up
// to a last one. If neither version is newer, the key is in both lists.
func (r *Replication) diffItems(set int, buckets []uint16, after, last string, theirs []merkle.Item) (fetch, give []string) {
	mine := map[string]merkle.Item{}
	for key, all := after, false; !all; { // release the lock between pages
		r.sets[set].withTree(func(s *merkle.Tree) {
			var list []merkle.Item
			list, all = s.List(buckets, key, last, maxMessage)
			for _, i := range list {
				mine[i.Key] = i
				key = i.Key
			}
		})
	}
	for _, i := range theirs {
		own, known := mine[i.Key]
		delete(mine, i.Key)
		if !known || (i.Sequence >= own.Sequence && i.Digest != own.Digest) {
			fetch = append(fetch, i.Key)
			if set == setObjects {
				r.ahead.recordVersion(i)
			}
		}
		if known && i.Sequence <= own.Sequence && i.Digest != own.Digest {
			give = append(give, i.Key)
		}
	}
	return fetch, slices.AppendSeq(give, maps.Keys(mine))
}

// maxUselessAnswers and maxUselessElements abort a comparison in which nothing that the other host sends is accepted.
const (
	maxUselessAnswers  = 8
	maxUselessElements = 1024
)

var errUseless = errors.New("all elements that the peer sent are invalid")

// fetchElements requests elements until all have arrived, as many at a time as fit into a response. gained is the number of new elements.
// many is set if the keys are a part of a bulk fetch.
func (r *Replication) fetchElements(ctx context.Context, node string, set int, keys []string, many bool) (gained int, err error) {
	wanted := map[string]bool{}
	for _, key := range keys {
		wanted[key] = true
	}
	for size, useless := maxPush, 0; len(keys) > 0; {
		answer, err := r.callChecked(ctx, node, peerRequest{path: pathFetch, body: wire.AppendKeys([]byte{byte(set)}, keys), limit: maxMessage, compress: many})
		if err != nil {
			return gained, err
		}
		// The first record of this answer did not fit into the previous one.
		if size+len(answer) <= maxPush {
			return gained, errors.New("the peer sent the listed elements in batches that are too small, or did not send them")
		}
		size = len(answer)
		n, err := r.mergeFetched(node, set, answer, wanted, many)
		gained += n
		if n == 0 {
			useless++
		}
		if err == nil && useless > maxUselessAnswers {
			err = errUseless
		}
		if err != nil {
			return gained, err
		}
		keys = slices.DeleteFunc(keys, func(key string) bool { return !wanted[key] })
	}
	return gained, nil
}

// mergeFetched merges the records of a response and removes them from wanted. It forwards them unless they belong to a bulk fetch (many).
func (r *Replication) mergeFetched(node string, set int, answer []byte, wanted map[string]bool, many bool) (gained int, err error) {
	records, err := wire.DecodeRecords(answer, setCount)
	if err != nil {
		return 0, err
	}
	if len(records) == 0 {
		return 0, errElementsMissing // it has been deleted meanwhile, or has not come yet
	}
	for _, rec := range records {
		if int(rec.Set) != set || !wanted[rec.Key] {
			return 0, errUnexpectedResponse
		}
		delete(wanted, rec.Key)
	}
	return r.mergeRecords(node, records, !many)
}

// answerFetch returns the requested elements, as many as fit into one answer.
func (sets *replicas) answerFetch(from Signer, body []byte) ([]byte, error) {
	set, rest, err := splitSet(body)
	if err != nil {
		return nil, err
	}
	keys, err := wire.DecodeKeys(rest)
	if err != nil {
		return nil, err
	}
	var answer []byte
	for key, data := range sets[set].records(keys, from) {
		if len(answer) > 0 && len(answer)+len(data) > maxPush {
			break
		}
		answer = wire.AppendRecord(answer, wire.Record{Set: byte(set), Key: key, Data: data})
	}
	return answer, nil
}

func (r *Replication) compareOnce(node string) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*r.extend(callTimeout))
	defer cancel()
	r.catchUp.Wait(ctx, RosterKnown)
	began := time.Now()
	differed, gained, err := r.compareWith(ctx, node)
	r.monitor.objects.recordComparison(node, began, gained, err)
	r.scheduler.finishComparison(node, comparisonResult{slow: time.Since(began) > r.extend(slowComparison), differed: differed, gained: gained, err: err})
	switch {
	case err == nil:
		r.catchUp.markSynced()
	case r.ctx.Err() == nil:
		r.stats.failedCalls.Add(1)
		r.log.Debug("cannot compare state with a peer", "node", node, "error", err)
	}
	r.scheduler.wake()
}
