package manifest

import (
	"cmp"
	"context"
	"strings"
	"time"
)

// Scan is the state of a Directory when it was last read.
type Scan struct {
	Missing bool // the directory does not exist
	// Error is the first error of the directory or, by path, of its files; "" if there is none.
	Error string
	// Changing means that a file was being written.
	Changing bool
	// ChangedAt is when a file was last found added, changed or removed; at the earliest, the time of the first scan.
	ChangedAt time.Time
	// Objects are defined by the valid files. An object may occur more than once. The caller must not change the slice.
	Objects []Ref
}

// LastScan returns the result of the last scan, and false before the first one. It is safe for concurrent use, and never blocks.
func (d *Directory) LastScan() (Scan, bool) {
	if last := d.last.Load(); last != nil {
		return *last, true
	}
	return Scan{}, false
}

// ScanNow reads the directory and applies its changed files. It is safe for concurrent use, also with Run. ctx only limits the wait for
// another scan: a file that is cancelled halfway would be reported as invalid.
func (d *Directory) ScanNow(ctx context.Context) error {
	return d.exclusively(ctx, func() { d.scan(context.WithoutCancel(ctx)) })
}

// exclusively calls f when no other scan is running, unless ctx is done first.
func (d *Directory) exclusively(ctx context.Context, f func()) error {
	select {
	case d.busy <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-d.busy }()
	f()
	return nil
}

// publishScan completes a scan's result and makes it the last one. changed reports whether the scan has found a change.
func (d *Directory) publishScan(s Scan, changed bool) {
	s.ChangedAt = time.Now()
	if last, ok := d.LastScan(); ok && !changed && !s.Changing {
		s.ChangedAt = last.ChangedAt
	}
	s.Error = d.firstError()
	for _, file := range d.definitions {
		for _, definition := range file.objects {
			s.Objects = append(s.Objects, definition.ref)
		}
	}
	d.last.Store(&s)
}

func (d *Directory) firstError() string {
	first := ""
	for path, file := range d.files {
		if file.errs != "" && (first == "" || path < first) {
			first = path
		}
	}
	line, _, _ := strings.Cut(cmp.Or(d.dirErrs, d.files[first].errs), "\n")
	return line
}
