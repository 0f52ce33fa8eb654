package admission

import (
	"errors"
	"testing"
	"time"
)

func TestASecondClaim(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		what   string
		second claim
		after  time.Duration
		want   error
	}{
		{"of another host", claim{Name: "web", Key: []byte("b")}, claimLifetime - time.Second, errClaimed},
		{"of the same host", claim{Name: "web", Key: []byte("a")}, 0, nil},
		{"for another name", claim{Name: "db", Key: []byte("b")}, 0, nil},
		{"after the first has expired", claim{Name: "web", Key: []byte("b")}, claimLifetime, nil},
		{"after the first host has joined", claim{Name: "web", Key: []byte("b"), Replaces: now}, 0, nil},
	} {
		var list claims
		if err := list.add(claim{Name: "web", Key: []byte("a")}, now); err != nil {
			t.Fatal(err)
		}
		if err := list.add(c.second, now.Add(c.after)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.what, err, c.want)
		}
	}
}
