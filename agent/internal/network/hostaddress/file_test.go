package hostaddress

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

func fileWith(t *testing.T, text string) File {
	t.Helper()
	path := filepath.Join(t.TempDir(), "address.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return File(path)
}

func expectMemory(t *testing.T, f File, join []string, want Memory) {
	t.Helper()
	if got, err := f.Load(join); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("with %q: got %#v, %v, want %#v", join, got, err, want)
	}
}

func TestTheFileOfRelease13IsRead(t *testing.T) {
	f := fileWith(t, `{"ip":"10.0.0.5","interface":"wg0","onlyDefault":true,"join":["door:9745"]}`)
	expectMemory(t, f, []string{"door:9745"}, Memory{Address: on("wg0", "10.0.0.5"), Guessed: true})
}

func TestTheFileOfRelease14IsRead(t *testing.T) {
	f := fileWith(t, `{"ip":"172.16.0.5","interface":"eth1","hasSiblings":true,"former":{"ip":"192.168.0.5","interface":"eth0"},`+
		`"formerUnreached":true,"join":["door:9745"]}`)
	want := Memory{Address: on("eth1", "172.16.0.5"), HasSiblings: true, Former: on("eth0", "192.168.0.5"), FormerUnreached: true}
	expectMemory(t, f, []string{"door:9745"}, want)

	want.Seeds = []netip.Addr{}
	expectMemory(t, f, []string{"edited:9745"}, want)
}

func TestAnAddressIsKeptForTheNextStart(t *testing.T) {
	join := []string{"door:9745"}
	f := fileWith(t, `{"ip":"10.0.`)
	if m, err := f.Load(join); err == nil {
		t.Errorf("a damaged file has %v", m)
	}

	for _, seeds := range [][]netip.Addr{nil, {}, {netip.MustParseAddr("10.0.0.1")}} {
		want := Memory{Address: on("eth0", "192.168.0.5"), Former: on("wg0", "10.0.0.5"), Seeds: seeds}
		if err := f.Save(want, join); err != nil {
			t.Fatal(err)
		}
		expectMemory(t, f, join, want)
	}
}

func TestAHostForgetsItsAddressWithItsFleet(t *testing.T) {
	f := fileWith(t, `{"ip":"10.0.0.5","interface":"wg0","seeds":["10.0.0.1"],"join":["door:9745"]}`)
	expectMemory(t, f, nil, Memory{})
	expectMemory(t, f, []string{"another-fleet:9745"}, Memory{})
}
