package imageshare

import (
	"errors"
	"fmt"
	"slices"
)

// report is a host's progress with an image. Each report has the full state, so any other host can take over as the tracker.
type report struct {
	Image   string `json:"image"`   // digest of its manifest or index
	Session uint64 `json:"session"` // random for each pull
	Number  uint64 `json:"number"`  // sequence number in the session; outdated reports are ignored
	Zone    string `json:"zone,omitempty"`
	Arch    string `json:"arch,omitempty"` // hosts of another architecture need other blobs
	// Near has the host's neighbours.
	Near []string `json:"near,omitempty"`

	Have   []string  `json:"have,omitempty"`   // blobs of the image that the host has
	Want   []blob    `json:"want,omitempty"`   // blobs for which it has no source
	Failed []failure `json:"failed,omitempty"` // in this session
	Busy   []string  `json:"busy,omitempty"`   // blobs whose sources were busy since the previous report
	Why    string    `json:"why,omitempty"`    // the last error from the registry
	Known  []string  `json:"known,omitempty"`  // hosts that appear to have the image for this host's platform, the nearest first
	Beside int       `json:"beside,omitempty"` // how many of Known are in the same localities as this host
	// Limits are the rate limits that this host received from servers itself.
	Limits []rateLimit `json:"limits,omitempty"`

	// Wait makes the request a long poll, which returns when a blob has a source, or after longPollTimeout.
	Wait bool `json:"wait,omitempty"`
	// Ended: the pull is over, with or without success.
	Ended bool `json:"ended,omitempty"`
}

type blob struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size,omitempty"` // 0: not known yet
}

// failure is a source that could not deliver a blob.
type failure struct {
	Blob string `json:"blob"`
	Host string `json:"host,omitempty"` // "" is the registry
}

// trackerResponse assigns sources to a host.
type trackerResponse struct {
	Sources []source `json:"sources,omitempty"`
	// Limits are the rate limits that hosts reported for this image. They come with the sources.
	Limits []rateLimit `json:"limits,omitempty"`
	// Later is set if the tracker is overloaded: the host retries after this many seconds.
	Later int `json:"later,omitempty"`
}

type source struct {
	Blob string `json:"blob"`
	Host string `json:"host,omitempty"` // "" is the registry
	// Nowhere: no other host has the blob, and the registry has failed for this host, or persistently for other hosts.
	Nowhere bool `json:"nowhere,omitempty"`
	// Why is set with Nowhere. It has the name of a host whose registry pull failed, and the error.
	Why string `json:"why,omitempty"`
}

const (
	// maxReport bounds a report in bytes, maxEntries each of its lists. Images have up to 127 layers.
	maxReport  = 256 << 10
	maxEntries = 1024
	// maxReasonBytes bounds the reason of a failure in bytes.
	maxReasonBytes = 500
	// maxSize bounds a blob in bytes.
	maxSize = 1 << 40
	// maxHosts and maxBlobs bound a tracker's state for one image, whatever the reports contain.
	maxHosts = 10_000
	maxBlobs = 4096
)

func (r *report) validate() error {
	if r.Image == "" {
		return errors.New("the report has no image")
	}
	if n := max(len(r.Have), len(r.Want), len(r.Failed), len(r.Busy), len(r.Known), len(r.Near), len(r.Limits)); n > maxEntries {
		return fmt.Errorf("the report has %d entries, more than %d", n, maxEntries)
	}
	if i := slices.IndexFunc(r.Want, func(b blob) bool { return b.Size < 0 || b.Size > maxSize }); i >= 0 {
		return fmt.Errorf("the report has an invalid size for %s: %d bytes", r.Want[i].Digest, r.Want[i].Size)
	}
	if len(r.Why) > maxReasonBytes {
		return fmt.Errorf("the report's reason has %d bytes, more than %d", len(r.Why), maxReasonBytes)
	}
	return nil
}
