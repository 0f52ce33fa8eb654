package cluster

import (
	"bytes"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

// What is read of others' bytes is written as the same bytes, or is nothing.

func FuzzObject(f *testing.F) {
	for _, o := range []Object{
		{Key: "web", Version: Version{Generation: 1, Hash: hashOf("x")}, Birth: 1, Body: []byte("x"), Author: "a", Origin: "b", Credential: []byte("c"), Signature: []byte("s")},
		{Key: "web", Version: Version{Generation: 9}, Deleted: true, Past: [][32]byte{hashOf("x")}, Time: time.UnixMilli(-1).UTC()},
	} {
		f.Add(o.Key, encode(o))
	}
	f.Fuzz(func(t *testing.T, key string, b []byte) {
		if end := len(b) - sumLength; end >= headLength+sumLength { // or nothing gets beyond the checksums
			binary.BigEndian.PutUint32(b[headLength:], wire.Sum(key, b[:headLength]))
			binary.BigEndian.PutUint32(b[end:], wire.Sum(key, b[:end]))
		}
		o, err := decode(key, b)
		if err != nil {
			return
		}
		if again, err := decode(key, encode(o)); err != nil || digestOfObject(again) != digestOfObject(o) {
			t.Fatalf("%+v became %+v: %v", o, again, err)
		}
	})
}

func FuzzStatus(f *testing.F) {
	f.Add(Status{Node: "host-01", Unit: "default/web", Sequence: 7, Body: []byte("ready"), Signature: []byte("s")}.encode())
	f.Add(Status{Node: "host-01", Sequence: maxSequence}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeStatus(b)
		if err != nil {
			return
		}
		if again, err := decodeStatus(s.encode()); err != nil || !bytes.Equal(again.encode(), s.encode()) || len(s.Body) > MaxStatus || s.Sequence > maxSequence {
			t.Fatalf("%+v became %+v: %v", s, again, err)
		}
	})
}

func FuzzLists(f *testing.F) {
	f.Add(wire.AppendRecord(wire.AppendRecord(nil, wire.Record{Set: 1, Key: "a", Data: []byte("x")}), wire.Record{}))
	f.Add(merkle.AppendItem(nil, merkle.Item{Key: "a", Sequence: 1<<64 - 1, Digest: merkle.Digest{1}}))
	f.Add(wire.AppendKeys(nil, []string{"a", "", "b"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if list, err := wire.DecodeRecords(b, setCount); err == nil {
			for _, r := range list {
				if len(list) > wire.MaxElements || r.Set >= setCount || len(r.Key) > wire.MaxKey {
					t.Fatalf("%d records, %+v", len(list), r)
				}
			}
		}
		if list, err := merkle.DecodeItems(b); err == nil {
			for _, i := range list {
				if len(list) > wire.MaxElements || i.Key == "" || len(i.Key) > wire.MaxKey {
					t.Fatalf("%d items, %+v", len(list), i)
				}
			}
		}
		if list, err := wire.DecodeKeys(b); err == nil && len(list) > wire.MaxElements {
			t.Fatalf("%d keys", len(list))
		}
	})
}

// fuzzed is an agent with a few objects and statuses, alone in its fleet.
func fuzzed(f *testing.F) *agent {
	f.Helper()
	fleet := newAgents(f, 1)
	a := fleet.add("host-00", true)
	for _, key := range []string{"DaemonSet/default/web", "DaemonSet/default/db", "ConfigMap/default/web"} {
		a.mustPut(key, strings.Repeat(key, 100))
		a.say(key, "ready")
	}
	return a
}

// Whatever others ask or tell, nothing that is not signed is taken, and answers are bounded.
func FuzzRequests(f *testing.F) {
	a := fuzzed(f)
	digest := a.r.sets.digest()
	status := a.statuses.Of("host-00")[0]
	web, _ := a.store.Get("DaemonSet/default/web")
	paths := []string{pathPush, pathCompare, pathBuckets, pathItems, pathFetch, "other"}
	f.Add(byte(0), pushOf([]wire.Record{objectRecord(web), statusRecord(status)}, itemOf(web), merkle.Item{Key: "new", Sequence: 9}))
	f.Add(byte(1), digest[:])
	f.Add(byte(1), make([]byte, rootsLength))
	f.Add(byte(2), []byte{setObjects, 0, 1, merkle.GroupCount - 1})
	f.Add(byte(3), append(wire.AppendBytes([]byte{setStatuses}, "after"), 0, 1, 15, 255))
	f.Add(byte(4), wire.AppendKeys([]byte{setObjects}, []string{web.Key, "ConfigMap/default/web"}))
	f.Add(byte(4), wire.AppendKeys([]byte{setStatuses}, []string{status.id().key()}))
	f.Fuzz(func(t *testing.T, path byte, body []byte) {
		answer, _ := a.r.dispatchRequest(Signer{Node: "host-00"}, paths[int(path)%len(paths)], body)
		if len(answer) > maxMessage {
			t.Errorf("the answer has %d bytes", len(answer))
		}
		if a.r.sets.digest() != digest {
			t.Fatal("it changed what is here")
		}
	})
}

// answersOf are canned answers, by path.
type answersOf struct {
	bodies map[string][]byte
	calls  int
}

func (a *answersOf) RoundTrip(r *http.Request) (*http.Response, error) {
	a.calls++
	_, _ = io.Copy(io.Discard, r.Body)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(a.bodies[r.URL.Path])), Request: r}, nil
}

// Whatever another host answers, comparing ends after a bounded number of calls and takes nothing that is not signed.
func FuzzAnswers(f *testing.F) {
	a := fuzzed(f)
	digest := a.r.sets.digest()
	canned := &answersOf{}
	a.peers.pools.occasional.RegisterProtocol("https", canned)
	a.peers.config.Address = func(string) (string, bool) { return "", true }
	full, err := a.r.sets.answerCompare(make([]byte, rootsLength))
	if err != nil {
		f.Fatal(err)
	}
	for i := 1; i < len(full); i += 1 + merkle.GroupCount*merkle.DigestLength {
		full[i]++ // the first group of every set differs
	}
	one := full[:1+merkle.GroupCount*merkle.DigestLength]
	buckets := bytes.Repeat([]byte{1}, merkle.GroupSize*merkle.DigestLength)
	key := "DaemonSet/default/0"
	for i := 0; merkle.BucketOf(key) >= merkle.GroupSize; i++ {
		key = "DaemonSet/default/" + strings.Repeat("x", i)
	}
	items := func(all byte, i ...merkle.Item) []byte {
		b := []byte{all}
		for _, i := range i {
			b = merkle.AppendItem(b, i)
		}
		return b
	}
	web, _ := a.store.Get("DaemonSet/default/web")
	f.Add(full, buckets, items(1, merkle.Item{Key: key, Sequence: 3}), wire.AppendRecord(nil, wire.Record{Set: setObjects, Key: key, Data: encode(web)}), []byte{})
	f.Add(one, buckets, items(0, merkle.Item{Key: key, Sequence: 3}), wire.AppendRecord(nil, wire.Record{Set: setObjects, Key: key, Data: []byte("x")}), []byte("x"))
	f.Add(one, buckets, items(1), []byte{}, wire.AppendKeys(nil, []string{web.Key, web.Key}))
	f.Add([]byte{}, []byte{}, []byte{}, []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, compare, buckets, items, fetch, push []byte) {
		canned.calls = 0
		canned.bodies = map[string][]byte{pathCompare: compare, pathBuckets: buckets, pathItems: items, pathFetch: fetch, pathPush: push}
		_, _, _ = a.r.compareWith(t.Context(), "host-99")
		_ = a.r.pusher.pushBatch("host-99", []element{{setObjects, web.Key}, {setStatuses, "host-00\x00" + web.Key}})
		if canned.calls > 40 {
			t.Errorf("%d calls", canned.calls)
		}
		if a.r.sets.digest() != digest {
			t.Fatal("it changed what is here")
		}
	})
}
