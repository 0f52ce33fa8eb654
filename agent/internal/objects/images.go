package objects

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
)

// Images says which images the tags in a DaemonSet's template mean: a tag can move, and all hosts are to run the same image of a revision.
// Doors write it, and all hosts receive it. Doors that find out the same at the same time write the same object.
//
// The upper bits of its generation are the DaemonSet's, the lower ones count the writes for that version. So it belongs to a DaemonSet that
// was deleted, or to the one of the same name that came after it.
type Images struct {
	Revisions []RevisionImages `json:"revisions"` // the latest that was resolved is the last
}

// RevisionImages are the images of one revision.
type RevisionImages struct {
	Revision string `json:"revision"` // its hash
	// Digests has the digest of the manifest or index for each reference without one, as it stands in the template; or one of the two below.
	Digests map[string]string `json:"digests"`
	// Failures has the references whose lookup has failed. Their digest is a fallback, or NobodyKnows.
	Failures map[string]LookupFailure `json:"failures,omitempty"`
	// Host is where somebody has imported the image; only in Imports.
	Host string `json:"host,omitempty"`
}

const (
	// NobodyKnows stands for the digest of a tag of which no door could find out what it means: each host does as its pull policy says.
	NobodyKnows = ""
	// ToBeAsked stands for the digest of a tag of which a registry has to be asked again, because hosts could not pull or start the image.
	ToBeAsked = "?"
)

const (
	ImagesKind  = "Images"
	imagesShift = 8
	// maxRevisionImages bounds the revisions of which the images are known: as many as Kubernetes keeps of a DaemonSet by default, and the current.
	maxRevisionImages = 11
	// maxImports bounds the images that are known because somebody has imported them.
	maxImports = 100
	// nextRevision stands for the revision of a DaemonSet that will come.
	nextRevision = "next"
)

// Imports is the name under which Images has what was imported for all DaemonSets, by full references.
var Imports types.NamespacedName

// IsDigest reports whether a value of RevisionImages.Digests is a digest.
func IsDigest(value string) bool { return value != NobodyKnows && value != ToBeAsked }

// ImagesKey returns the store's key of the images of a DaemonSet.
func ImagesKey(ds types.NamespacedName) string { return ImagesKind + "/" + ds.String() }

// ImagesOf returns the DaemonSet of an object with ImagesKey. ok is false for other objects.
func ImagesOf(key string) (ds types.NamespacedName, ok bool) {
	parts := strings.Split(key, "/")
	if len(parts) != 3 || parts[0] != ImagesKind {
		return ds, false
	}
	return types.NamespacedName{Namespace: parts[1], Name: parts[2]}, true
}

// ReadImages decodes a stored object.
func ReadImages(o cluster.Object) (Images, error) {
	var i Images
	if err := json.Unmarshal(o.Body, &i); err != nil {
		return Images{}, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	return i, nil
}

// Of returns the digests of a revision by reference; nil if nobody has looked for them yet.
func (i Images) Of(revision string) map[string]string {
	for _, r := range i.Revisions {
		if r.Revision == revision {
			return r.Digests
		}
	}
	return nil
}

// Latest returns the digest that a reference had in the revision that was resolved last; "" if it had none in any.
func (i Images) Latest(ref string) string {
	for _, r := range slices.Backward(i.Revisions) {
		if digest := r.Digests[ref]; IsDigest(digest) {
			return digest
		}
	}
	return ""
}

// With returns the images with further digests of a revision, which becomes the last. Failed lookups of these references are dropped.
func (i Images) With(revision string, digests map[string]string) Images {
	return i.with(revision, digests, maxRevisionImages)
}

// WithNext returns the images with what tags mean for the next revision, whatever they meant before.
func (i Images) WithNext(digests map[string]string) Images { return i.With(nextRevision, digests) }

// Next returns what a reference means for the next revision, if somebody has said so; else "".
func (i Images) Next(ref string) string { return i.Of(nextRevision)[ref] }

// WithoutNext returns the images when the next revision has come.
func (i Images) WithoutNext() Images {
	return Images{Revisions: slices.DeleteFunc(slices.Clone(i.Revisions), func(r RevisionImages) bool { return r.Revision == nextRevision })}
}

// WithImport returns Imports with a further image.
func (i Images) WithImport(name, digest, host string) Images {
	all := i.with(name, map[string]string{name: digest}, maxImports)
	all.Revisions[len(all.Revisions)-1].Host = host
	return all
}

func (i Images) with(revision string, digests map[string]string, limit int) Images {
	all := maps.Clone(i.Of(revision))
	if all == nil {
		all = map[string]string{}
	}
	maps.Copy(all, digests)
	failures := maps.Clone(i.Failures(revision))
	maps.DeleteFunc(failures, func(ref string, _ LookupFailure) bool { _, set := digests[ref]; return set })
	rest := slices.DeleteFunc(slices.Clone(i.Revisions), func(r RevisionImages) bool { return r.Revision == revision })
	rest = rest[max(0, len(rest)+1-limit):]
	return Images{Revisions: append(rest, RevisionImages{Revision: revision, Digests: all, Failures: failures})}
}

// known returns how many tags of the last revision have a digest. Of two objects that were written at the same time, the one with more wins.
func (i Images) known() (n byte) {
	for _, digest := range i.Revisions[len(i.Revisions)-1].Digests {
		if IsDigest(digest) && n < 255 {
			n++
		}
	}
	return n
}

// Write returns the write that takes the place of the stored version. generation is the DaemonSet's. There is at least one revision.
func (i Images) Write(ds types.NamespacedName, generation uint64, stored cluster.Version, author string) (cluster.Write, error) {
	body, err := json.Marshal(i)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ImagesKey(ds), err)
	}
	v := cluster.Version{Generation: max(generation<<imagesShift, stored.Generation+1), Hash: sha256.Sum256(body)}
	v.Hash[0] = i.known()
	return cluster.Write{Key: ImagesKey(ds), Body: body, Version: &v, Author: author}, nil
}

// ImagesAreOlder reports whether the images belong to an earlier generation of their DaemonSet.
func ImagesAreOlder(images cluster.Version, generation uint64) bool {
	return images.Generation>>imagesShift < generation
}
