package cluster

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

var update = flag.Bool("update", false, "write testdata/formats.txt anew, for a format that is new")

// anyBytes stands for signatures, certificates and what later releases add.
func anyBytes(text string) []byte { return []byte(text) }

// formats are values of everything that package cluster stores and sends, with how they are read again.
func formats() []struct {
	name    string
	encoded []byte
	read    func([]byte) (any, error)
	want    any
} {
	web := Object{
		Key: "DaemonSet/default/web", Version: Version{Generation: 3, Hash: hashOf("aaa")}, Birth: 2, Body: []byte("aaa"), Content: hashOf("aa"),
		Past: [][32]byte{hashOf("b")}, Author: "admin", Origin: "host-01", Time: epoch, Credential: anyBytes("certificate"), Signature: anyBytes("signature"),
	}
	gone := web
	gone.Deleted, gone.Version.Hash, gone.Content, gone.Body = true, [32]byte{}, [32]byte{}, nil
	traced := Object{Key: "Secret/default/a", Version: gone.Version, Past: ancestryEntries(ancestry{list: []ancestor{{2, [shortHash]byte{7}}}, completeAbove: 1}.encode(3))}
	deletions := deletionList{newDeletionEntry(traced)}
	later := web
	later.extension = anyBytes("later")
	private := web
	private.private, private.salt = true, [saltLength]byte{1, 2, 3}
	private.commitment = private.computeCommitment()
	notice := Notice{
		Node: "host-01", Entry: 300, State: RosterLeft, Fingerprint: hashOf("c"), Issued: 1700000000, At: netip.MustParseAddrPort("10.0.0.1:9745"),
		API: "10.0.0.1:9746", By: "host-01", Credential: anyBytes("certificate"), Signature: anyBytes("signature"),
	}
	laterNotice := notice
	laterNotice.extension = anyBytes("later")
	status := Status{Node: "host-01", Unit: "default/web", Sequence: 300, Body: []byte("ready"), Signature: anyBytes("signature")}
	laterStatus := status
	laterStatus.extension = anyBytes("later")
	hash, _, _ := new(Statuses).jointHash("host-01", signedOf([]Status{status, {Node: "host-01", Unit: "default/db", Sequence: 299, Body: []byte("ready")}}))
	joint := Status{Node: "host-01", Unit: jointUnit, Sequence: 301, Body: []byte{}, Signature: anyBytes("signature"), extension: hash[:]}
	greeting := localState{node: "host-01", addr: notice.At, rosterDigest: hashOf("r"), keys: []string{"a", "b"}}
	offer := greeting
	offer.notice, offer.summary = encodeNotice(notice), []byte("12345678")
	copy(greeting.replicaDigests[:], bytes.Repeat([]byte{7}, rootsLength))
	conflicting := conflict{node: "host-01", addresses: [2]netip.AddrPort{notice.At, netip.MustParseAddrPort("10.0.0.2:9745")}}
	self := meta{node: "host-01", api: "10.0.0.1:9746", incarnation: 300}
	encodedMeta, _ := encodeMeta(self)
	counted := &census{count: 1, sum: 2, highest: 3}

	object := func(b []byte) (any, error) { return decode(web.Key, b) }
	notices := func(b []byte) (any, error) { list, _, err := decodeNotices(b); return list, err }
	return []struct {
		name    string
		encoded []byte
		read    func([]byte) (any, error)
		want    any
	}{
		{"object 2", encode(web), object, web},
		{"object 2, deleted", encode(gone), object, gone},
		{"object 3", encode(later), object, later},
		{"object 4", encode(private), object, private},
		{"object 4, without its content", encode(private.withoutContent()), object, private.withoutContent()},
		{"census 1", counted.encode(), func(b []byte) (any, error) { return decodeCensus(b) }, counted},
		{"notice 2", encodeNotice(notice), notices, []Notice{notice}},
		{"notice 3", encodeNotice(laterNotice), notices, []Notice{laterNotice}},
		{"notice 2, stored", encodeStored(rosterKey(sourceSelf, "host-01"), notice), func(b []byte) (any, error) { return decodeStored(rosterKey(sourceSelf, "host-01"), b) }, notice},
		{"status 1", status.encode(), func(b []byte) (any, error) { return decodeStatus(b) }, status},
		{"status 2", laterStatus.encode(), func(b []byte) (any, error) { return decodeStatus(b) }, laterStatus},
		{"joint signature 1", joint.encode(), func(b []byte) (any, error) { return decodeStatus(b) }, joint},
		{"meta 1", encodedMeta, func(b []byte) (any, error) { return decodeMeta(b) }, self},
		{"hello 1", encodeLocalState(greeting), func(b []byte) (any, error) { return decodeLocalState(b) }, greeting},
		{"hello 1, with the roster", encodeLocalState(offer), func(b []byte) (any, error) { return decodeLocalState(b) }, offer},
		{"conflict", encodeConflict(conflicting), func(b []byte) (any, error) { return decodeConflict(b) }, conflicting},
		{
			"records", wire.AppendRecord(wire.AppendRecord(nil, wire.Record{Set: setObjects, Key: "a", Data: []byte("b")}), wire.Record{Set: setStatuses, Key: "c", Data: []byte("d")}),
			func(b []byte) (any, error) { return wire.DecodeRecords(b, setCount) },
			[]wire.Record{{Set: setObjects, Key: "a", Data: []byte("b")}, {Set: setStatuses, Key: "c", Data: []byte("d")}},
		},
		{"items", merkle.AppendItem(nil, itemOf(web)), func(b []byte) (any, error) { return merkle.DecodeItems(b) }, []merkle.Item{itemOf(web)}},
		{"deletion list 1", deletions.encode(), func(b []byte) (any, error) { return decodeDeletionList(b) }, deletions},
		{"keys", wire.AppendKeys(nil, []string{"a", "bc"}), func(b []byte) (any, error) { return wire.DecodeKeys(b) }, []string{"a", "bc"}},
	}
}

// What was stored and sent by a release is read by every later one, and written as it was for as long as hosts of that release are in the fleet.
// A line of the file may not change, only get company.
func TestFormats(t *testing.T) {
	const path = "testdata/formats.txt"
	var now strings.Builder
	for _, f := range formats() {
		fmt.Fprintf(&now, "%s\t%x\n", f.name, f.encoded)
	}
	if *update {
		if err := os.WriteFile(path, []byte(now.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	golden := map[string]string{}
	for line := range strings.Lines(string(text)) {
		name, content, _ := strings.Cut(strings.TrimSpace(line), "\t")
		golden[name] = content
	}
	for _, f := range formats() {
		b, err := hex.DecodeString(golden[f.name])
		if err != nil || !bytes.Equal(b, f.encoded) {
			t.Errorf("%s is written as %x, not as %x", f.name, f.encoded, b)
			continue
		}
		if got, err := f.read(b); err != nil || !reflect.DeepEqual(got, f.want) {
			t.Errorf("%s reads as %+v, not as %+v: %v", f.name, got, f.want, err)
		}
		delete(golden, f.name)
	}
	if len(golden) > 0 {
		t.Errorf("nothing is read of %v", golden)
	}
}

// What a later release adds to an object, a status or a notice is kept, and passed on to others as it was signed.
func TestLaterFieldsTravel(t *testing.T) {
	door := newPlainKeys("host-01", true, "")
	seal := &Seal{Fleet: "fleet", Auth: door}
	o := Object{Key: "web", Version: Version{Generation: 1, Hash: hashOf("1")}, Birth: 1, Body: []byte("1"), Time: epoch, extension: []byte("later")}
	if err := seal.sign(&o); err != nil {
		t.Fatal(err)
	}
	relay, last := sealedStore(t, newPlainKeys("host-02", true, "")), sealedStore(t, newPlainKeys("host-03", true, ""))
	if changed, refused := take(relay, o); changed != 1 || refused != 0 {
		t.Fatalf("a later release's object: changed %d, refused %d", changed, refused)
	}
	relay = openStore(t, relay.db)
	kept, _ := relay.Get("web")
	if changed, refused := take(last, kept); changed != 1 || refused != 0 || !bytes.Equal(encode(kept), encode(o)) {
		t.Errorf("relayed: changed %d, refused %d, %x", changed, refused, encode(kept))
	}
	if _, err := last.PutAll([]Write{content("web", "2")}); err == nil || !strings.Contains(err.Error(), "newer release of picketd") {
		t.Errorf("a write that loses what was added: %v", err)
	}
	forged := kept
	forged.extension, forged.Version.Generation = []byte("other"), 2
	if changed, refused := take(last, forged); changed != 0 || refused != 1 {
		t.Errorf("a forged extension: changed %d, refused %d", changed, refused)
	}
}

// One element that cannot be read does not spoil the batch that it came in.
func TestWhatIsOfALaterFormatIsPassedOver(t *testing.T) {
	n := Notice{Node: "a", Entry: 1, By: "a"}
	b := append(encodeNotice(n), wire.AppendBytes([]byte{noticeFormatExtended + 1}, "what later releases say")...)
	b = append(b, encodeNotice(n)...)
	if list, unread, err := decodeNotices(b); err != nil || len(list) != 2 || unread != 1 {
		t.Errorf("%d notices, %d not read: %v", len(list), unread, err)
	}
	b = wire.AppendRecord(nil, wire.Record{Set: setCount, Key: "k"})
	b = wire.AppendRecord(b, wire.Record{Set: setStatuses, Key: "k"})
	if list, err := wire.DecodeRecords(b, setCount); err != nil || len(list) != 1 {
		t.Errorf("%d records: %v", len(list), err)
	}
	s := sealedStore(t, newPlainKeys("host-01", true, ""))
	later := wire.Record{Set: setObjects, Key: "web", Data: withHead(Object{Key: "web", Version: Version{Generation: 1}}, recordFormatPrivate+1, 0, "?")}
	known := sealedStore(t, newPlainKeys("host-02", true, ""))
	o := put(t, known, content("db", "1"))[0]
	if m := (objectReplica{s}).merge("tester", []wire.Record{later, {Set: setObjects, Key: o.Key, Data: encode(o)}}, 1); len(m.changed) != 1 || m.refused != 1 {
		t.Errorf("%+v", m)
	}
}
