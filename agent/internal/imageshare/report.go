package imageshare

import (
	"errors"
	"fmt"
	"slices"
)

// report says how far a host is with an image. Each report has all of it, so any other host can take over as the tracker.
type report struct {
	Image   string `json:"image"`   // digest of its manifest or index
	Session uint64 `json:"session"` // another one for each pull
	Number  uint64 `json:"number"`  // of the report in its session: an earlier one that arrives late is ignored
	Zone    string `json:"zone,omitempty"`
	Arch    string `json:"arch,omitempty"` // hosts of another architecture need other blobs
	// Near has the host's neighbours; older releases leave it out.
	Near []string `json:"near,omitempty"`

	Have   []string  `json:"have,omitempty"`   // blobs of the image that the host has
	Want   []blob    `json:"want,omitempty"`   // blobs for which it has no source
	Failed []failure `json:"failed,omitempty"` // in this session
	Busy   []string  `json:"busy,omitempty"`   // blobs whose sources had no time, since the report before
	Why    string    `json:"why,omitempty"`    // the registry failed this host the last time
	Known  []string  `json:"known,omitempty"`  // hosts that seem to have the image as this host needs it, the nearest first
	Beside int       `json:"beside,omitempty"` // how many of the known are in the same places as this host
	// Limits are the rate limits that this host received from servers itself; older releases leave them out.
	Limits []rateLimit `json:"limits,omitempty"`

	// Wait asks for sources: the answer comes when there is one for a blob, or after longPollTimeout.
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

// trackerResponse tells a host where to get blobs.
type trackerResponse struct {
	Sources []source `json:"sources,omitempty"`
	// Limits are the rate limits that hosts reported for this image. They come with the sources; older releases leave them out.
	Limits []rateLimit `json:"limits,omitempty"`
	// Later is set when too many hosts wait here: the host asks again after so many seconds.
	Later int `json:"later,omitempty"`
}

type source struct {
	Blob string `json:"blob"`
	Host string `json:"host,omitempty"` // "" is the registry
	// Nowhere: no other host has the blob, and the registry has failed this host or, for long, others.
	Nowhere bool `json:"nowhere,omitempty"`
	// Why names a host that the registry has failed, and the reason. It comes with Nowhere.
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
	// maxHosts and maxBlobs bound what a tracker keeps of one image, whatever it is told.
	maxHosts = 10_000
	maxBlobs = 4096
)

func (r *report) validate() error {
	if r.Image == "" {
		return errors.New("the report names no image")
	}
	if n := max(len(r.Have), len(r.Want), len(r.Failed), len(r.Busy), len(r.Known), len(r.Near), len(r.Limits)); n > maxEntries {
		return fmt.Errorf("the report has %d entries, more than %d", n, maxEntries)
	}
	if i := slices.IndexFunc(r.Want, func(b blob) bool { return b.Size < 0 || b.Size > maxSize }); i >= 0 {
		return fmt.Errorf("the report says that %s has %d bytes", r.Want[i].Digest, r.Want[i].Size)
	}
	if len(r.Why) > maxReasonBytes {
		return fmt.Errorf("the report's reason has %d bytes, more than %d", len(r.Why), maxReasonBytes)
	}
	return nil
}
