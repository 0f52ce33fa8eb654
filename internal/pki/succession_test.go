package pki

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// A change of the authority goes on from every file that it had written when it was killed.
func TestSuccessionGoesOn(t *testing.T) {
	now := time.Now()
	origin := t.TempDir()
	if _, _, err := Init(origin, "prod", now); err != nil {
		t.Fatal(err)
	}
	if _, _, err := MakeRenewer(origin, RenewerValidity, false, now); err != nil {
		t.Fatal(err)
	}
	first, err := ReadSuccession(origin, now)
	if err != nil || len(first.Old) != 0 {
		t.Fatalf("%+v, %v", first, err)
	}
	// finish does what is left to do, whatever is there, and checks the end.
	finish := func(t *testing.T, dir string) {
		t.Helper()
		s, err := ReadSuccession(dir, now)
		if err == nil && len(s.Old) == 0 && s.New == first.New {
			s, err = s.Begin(now)
		}
		if err == nil && !s.Signs {
			s, err = s.Sign()
		}
		if err == nil && len(s.Old) > 0 {
			s, err = s.Drop()
		}
		if err != nil {
			t.Fatal(err)
		}
		a, err := ReadAuthority(dir)
		if err != nil || a.Fingerprint() != s.New || s.New == first.New || len(a.trusted) != 2 || !isRenewer(a.trusted[0]) && !isRenewer(a.trusted[1]) {
			t.Fatalf("at the end: %+v, %v", s, err)
		}
		if s, err = ReadSuccession(dir, now); err != nil || len(s.Old) != 0 || s.New != a.Fingerprint() {
			t.Fatalf("looked at again: %+v, %v", s, err)
		}
		issued, err := ReadIssued(dir)
		if err != nil || !slices.ContainsFunc(issued, func(i IssuedRecord) bool { return i.Kind == IssuedAuthority && i.Authority == s.New }) {
			t.Errorf("the record lacks the authority: %+v, %v", issued, err)
		}
		if found, _ := pathExists(filepath.Join(dir, dirNext)); found {
			t.Error("the files of the change are still there")
		}
	}
	// Every state that the steps can leave, from the files that each writes in order.
	states := []struct {
		name  string
		write func(dir string) error
	}{
		{"nothing", func(string) error { return nil }},
		{"an empty directory", func(dir string) error { return os.Mkdir(filepath.Join(dir, dirNext), 0o700) }},
		{"a key", func(dir string) error {
			s, err := ReadSuccession(dir, now)
			if err == nil {
				_, err = s.Begin(now)
			}
			return errors.Join(err, copyFile(filepath.Join(origin, FileCA), filepath.Join(dir, FileCA)), os.Remove(filepath.Join(dir, dirNext, FileCA)))
		}},
		{"an authority", func(dir string) error { return copyFile(filepath.Join(origin, FileCA), filepath.Join(dir, FileCA)) }},
		{"both are trusted", func(dir string) error { _, err := ReadSuccession(dir, now); return err }},
		{"the next one signs", func(dir string) error {
			return copyFile(filepath.Join(dir, dirNext, FileCAKey), filepath.Join(dir, FileCAKey))
		}},
		{"the old one is gone", func(dir string) error {
			a, err := ReadAuthority(dir)
			if err == nil {
				err = a.replaceTrusted(dir, slices.DeleteFunc(a.trusted, func(c *x509.Certificate) bool { return AuthorityFingerprint(c) == first.New }), time.Now())
			}
			return err
		}},
		{"half of the files are removed", func(dir string) error {
			return errors.Join(os.Rename(filepath.Join(dir, dirNext), filepath.Join(dir, "."+dirNext+".over")), os.Remove(filepath.Join(dir, "."+dirNext+".over", FileCAKey)))
		}},
	}
	for i, state := range states {
		t.Run(state.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(origin)); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(os.Chmod(filepath.Join(dir, FileCAKey), 0o600), os.Chmod(filepath.Join(dir, FileRenewKey), 0o600), os.Chmod(filepath.Join(dir, FileGossipKeys), 0o600)); err != nil {
				t.Fatal(err)
			}
			for _, s := range states[:i+1] {
				if s.name == "an empty directory" && i > 1 {
					continue // Begin makes it
				}
				if err := s.write(dir); err != nil {
					t.Fatalf("%s: %v", s.name, err)
				}
			}
			finish(t, dir)
		})
	}
}

func copyFile(from, to string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o600)
}

// Users count as behind until they have a certificate of the new authority, or none that is valid.
func TestUsersBehind(t *testing.T) {
	now, dir := time.Now(), t.TempDir()
	if _, _, err := Init(dir, "prod", now); err != nil {
		t.Fatal(err)
	}
	give := func(name string, validity time.Duration, flags ...string) {
		t.Helper()
		a, err := ReadAuthority(dir)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := a.IssueUser(User{Name: name, Role: Viewer, Validity: validity}, now)
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := pair.Leaf()
		if err == nil {
			err = a.Record(dir, leaf, strings.Join(append([]string{"make", name}, flags...), " "))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := ReadSuccession(dir, now)
	if err == nil {
		s, err = s.Begin(now)
	}
	if err != nil {
		t.Fatal(err)
	}
	behind := func(at time.Time) string {
		t.Helper()
		users, unknown, err := s.Behind(IssuedUser, at)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, u := range users {
			names = append(names, u.Command)
		}
		if unknown {
			names = append(names, "others")
		}
		return strings.Join(names, ", ")
	}
	give("ana", 0)
	give("ben", time.Hour)
	give("ana", 0, "--browser")
	give("ana", 0)
	if got := behind(now); got != "make ana, make ben, make ana --browser" {
		t.Errorf("at first %s", got)
	}
	if got := behind(now.Add(2 * time.Hour)); got != "make ana, make ana --browser" {
		t.Errorf("when ben's certificate has ended: %s", got)
	}
	if s, err = s.Sign(); err != nil {
		t.Fatal(err)
	}
	// A command that was killed while it wrote has given nobody a certificate.
	f, err := os.OpenFile(filepath.Join(dir, FileIssued), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(`{"kind":"user","name":"eve`)
	}
	if err != nil {
		t.Fatal(err)
	}
	give("ana", 0)
	if got := behind(now); got != "make ben, make ana --browser" {
		t.Errorf("when ana has a new kubeconfig: %s", got)
	}
	// A directory of an earlier release has no record.
	if err := os.Remove(filepath.Join(dir, FileIssued)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	if got := behind(now); got != "others" {
		t.Errorf("without a record: %s", got)
	}
}
