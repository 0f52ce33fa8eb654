package cluster

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

// sayTogether returns a host's statuses with a joint signature.
func sayTogether(t *testing.T, there *Statuses, count int) []Status {
	t.Helper()
	for i := range count {
		tellStatus(t, there, fmt.Sprintf("default/web-%02d", i), "ready")
	}
	now := time.Now()
	if _, signed, err := there.SignDue(now); signed || err != nil {
		t.Fatalf("signed at once: %t, %v", signed, err)
	}
	if _, signed, err := there.SignDue(now.Add(jointSignDelay)); !signed || err != nil {
		t.Fatalf("signed after a while: %t, %v", signed, err)
	}
	if _, signed, err := there.SignDue(now.Add(2 * jointSignDelay)); signed || err != nil {
		t.Fatalf("signed again: %t, %v", signed, err)
	}
	return there.All()
}

func sent(s *Statuses, keys ...string) (list []Status) {
	for _, data := range s.encodeRecords(keys) {
		st, err := decodeStatus(data)
		if err != nil {
			panic(err)
		}
		list = append(list, st)
	}
	return list
}

func TestStatusesSignedTogetherNeedOneCheck(t *testing.T) {
	one, two := newPlainKeys("host-01", true, ""), newPlainKeys("host-02", false, "")
	here, there := openStatuses(t, one, two), openStatuses(t, two, one)
	all := sayTogether(t, there, 20)
	var checked atomic.Int64
	here.auth = watched{one, &checked}
	changed, refused, err := here.Merge(all)
	if err != nil || len(changed) != 21 || refused != (StatusRefusals{}) || checked.Load() != 1 {
		t.Fatalf("%d are new after %d checks; %+v, %v", len(changed), checked.Load(), refused, err)
	}
	if news := here.TakeNews(); len(news) != 20 {
		t.Errorf("the agent hears %d", len(news))
	}
	var keys []string
	for _, st := range all {
		keys = append(keys, st.id().key())
	}
	if got := sent(here, keys...); len(got) != 21 || checked.Load() != 1 {
		t.Errorf("%d are passed on together after %d checks", len(got), checked.Load())
	}
	for range 2 { // alone, its own signature has to be right
		if got := sent(here, keys[7]); len(got) != 1 || string(got[0].Body) != "ready" || checked.Load() != 2 {
			t.Errorf("%+v is passed on after %d checks", got, checked.Load())
		}
	}
	next := tellStatus(t, there, "default/web-03", "down")
	if changed, _ := mergeStatus(t, here, next); !changed || checked.Load() != 3 {
		t.Errorf("the next one changed %t after %d checks", changed, checked.Load())
	}
}

func TestForgedStatusesAmongThoseSignedTogether(t *testing.T) {
	one, two := newPlainKeys("host-01", true, ""), newPlainKeys("host-02", false, "")
	for name, forge := range map[string]func(all []Status) []Status{
		"another body": func(all []Status) []Status { all[5].Body = []byte("down"); return all },
		"a later one before the true one": func(all []Status) []Status {
			forged := all[5]
			forged.Sequence, forged.Body = forged.Sequence+100, []byte("down")
			return append([]Status{forged}, all...)
		},
		"one more": func(all []Status) []Status {
			forged := all[5]
			forged.Unit = "default/zzz"
			return append(all, forged)
		},
		"another hash": func(all []Status) []Status {
			all[5].Body = []byte("down")
			here := openStatuses(t, one, two)
			for i := range all {
				if all[i].Unit == jointUnit {
					hash, _, _ := here.jointHash("host-02", signedOf(all))
					all[i].extension = hash[:]
				}
			}
			return all
		},
	} {
		here, there := openStatuses(t, one, two), openStatuses(t, two, one)
		_, refused, err := here.Merge(forge(sayTogether(t, there, 20)))
		if err != nil || refused.forged == 0 {
			t.Errorf("%s: %+v, %v", name, refused, err)
		}
		for _, st := range here.All() {
			if string(st.Body) == "down" || st.Unit == "default/zzz" {
				t.Errorf("%s: %+v is believed", name, st)
			}
		}
	}
}

func signedOf(list []Status) (signed []signedStatus) {
	for _, st := range list {
		signed = append(signed, signedStatus{Status: st, digest: st.digest()})
	}
	return signed
}

// sayUnsigned returns a host's statuses with a joint signature; default/evil has no valid one of its own.
func sayUnsigned(t *testing.T, there *Statuses, by *plainKeys) []Status {
	t.Helper()
	tellStatus(t, there, "default/web-05", "ready")
	unsigned := there.Of("host-02")[0]
	unsigned.Unit, unsigned.Signature = "default/evil", make([]byte, 64)
	wrong := signedOf([]Status{unsigned})[0]
	wrong.certificate = by.self.Fingerprint
	there.mu.Lock()
	there.storeLocked(wrong)
	there.mu.Unlock()
	return sayTogether(t, there, 4)
}

// A host could sign together what it has not signed alone. Others would refuse that one by one, and blame the host that passes it on.
func TestAWrongSignatureUnderAJointOneIsNotPassedOn(t *testing.T) {
	one, two := newPlainKeys("host-01", true, ""), newPlainKeys("host-02", false, "")
	here, there := openStatuses(t, one, two), openStatuses(t, two, one)
	all := sayUnsigned(t, there, two)
	if changed, _, err := here.Merge(all); err != nil || len(changed) != len(all) {
		t.Fatalf("%d of %d are new: %v", len(changed), len(all), err)
	}
	before := here.tree.RootDigest()
	if got := sent(here, statusID{"host-02", "default/evil"}.key()); len(got) != 0 || here.tree.RootDigest() == before {
		t.Errorf("%+v is passed on", got)
	}
	if _, kept := here.Get("host-02", "default/evil"); kept || len(here.All()) != len(all)-1 {
		t.Errorf("kept are %+v", here.All())
	}
}

// A host that has said another status alone since has no joint signature that others could use.
func TestAWrongSignatureIsNotPassedOnWithAnOldJointOne(t *testing.T) {
	one, two := newPlainKeys("host-01", true, ""), newPlainKeys("host-02", false, "")
	here, there := openStatuses(t, one, two), openStatuses(t, two, one)
	all := sayUnsigned(t, there, two)
	if changed, _, err := here.Merge(all); err != nil || len(changed) != len(all) {
		t.Fatalf("%d of %d are new: %v", len(changed), len(all), err)
	}
	if changed, _ := mergeStatus(t, here, tellStatus(t, there, "default/web-03", "down")); !changed {
		t.Fatal("the next status is not new")
	}
	var keys []string
	for _, st := range all {
		keys = append(keys, st.id().key())
	}
	if got := sent(here, keys...); len(got) != len(all)-1 {
		t.Errorf("%d of %d are passed on", len(got), len(all))
	}
}
