// Package decodelimit checks a document before a decoder reads it. The size of a document does not bound what decoding costs: a YAML
// alias repeats a subtree, "{}" becomes a struct of 400 bytes, every error repeats the path of its field, and the quantity 1e-999999999
// has a billion digits. JSON, YAML and protobuf have the same limits.
//
// The checks do not validate. A document that passes can still be malformed, which the decoder reports.
package decodelimit

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Limits bound one document.
type Limits struct {
	// Bytes is the size of the document, also with its YAML aliases expanded.
	Bytes int
	// Values is the number of scalars, lists and maps.
	Values int
	// Items is the length of a list other than the document itself. Merging two lists takes quadratic time.
	Items int
}

var (
	// Object applies to an object, a patch or the options that a user sends. Bytes is the limit of Kubernetes.
	Object = Limits{Bytes: 3 << 20, Values: 50_000, Items: 5_000}
	// Collection applies to documents with several objects, or with objects that are already stored: a List in a manifest file, a part of
	// a backup, and data from other hosts.
	Collection = Limits{Bytes: 12 << 20, Values: 500_000, Items: 50_000}
)

const (
	// MaxDepth is the deepest nesting of lists and maps. The served kinds need less than 30 levels.
	MaxDepth = 100
	// maxKey is the longest key in bytes. A key in managedFields is itself JSON.
	maxKey = 8 << 10
	// maxRepetition bounds the bytes that decoders copy, as a multiple of Limits.Bytes: a value once for each level above it, and a key or
	// the name of a list item once for each value below it.
	maxRepetition = 16
	// maxQuantity is the longest quantity in bytes.
	maxQuantity = 100
	// maxTerms bounds the requirements and values of a selector.
	maxTerms = 500
	// maxErrors bounds the errors about one object.
	maxErrors = 100
)

var (
	errDepth      = fmt.Errorf("lists and maps are nested more than %d levels deep", MaxDepth)
	errKey        = fmt.Errorf("a key is longer than %d KiB", maxKey>>10)
	errRepetition = errors.New("the object has too many values under long keys, or long values that are nested too deeply: shorten the keys")
)

// Selector checks a label or field selector.
func Selector(text string) error {
	if strings.Count(text, ",") >= maxTerms {
		return fmt.Errorf("a selector may have at most %d requirements and values: give the objects a common label, and select by that label", maxTerms)
	}
	return nil
}

// Errors returns the first errors of a validation. Joining errors into one message takes quadratic time.
func Errors(errs field.ErrorList) field.ErrorList {
	if len(errs) <= maxErrors+1 {
		return errs
	}
	rest := *errs[maxErrors]
	rest.Detail += " (further errors are not shown)"
	return append(errs[:maxErrors:maxErrors], &rest)
}

// meter applies Limits to a document, whose parts it receives in order. After the first error it ignores them.
type meter struct {
	Limits
	open     []container
	values   int
	repeated int
	err      error
}

// container is a list or map whose end has not been reached.
type container struct {
	isList bool
	key    []byte // of the current entry of a map
	items  int
	names  int // bytes of the scalars in a map, some of which identify it in a list
	first  int // meter.values at its start
}

func (m *meter) fail(err error) {
	if m.err == nil {
		m.err = err
	}
}

// keyAt returns the key of the current value (0), or that of its parent (1).
func (m *meter) keyAt(up int) []byte {
	if i := len(m.open) - 1 - up; i >= 0 {
		return m.open[i].key
	}
	return nil
}

func (m *meter) countRepetition(size, times int) {
	if times > 0 && size > (maxRepetition*m.Bytes-m.repeated)/times {
		m.fail(errRepetition)
		return
	}
	m.repeated += size * times
}

func (m *meter) countValue() {
	m.values++
	if m.values > m.Values {
		m.fail(fmt.Errorf("the object has more than %d values: split it into several objects", m.Values))
	}
	if len(m.open) < 2 {
		return
	}
	parent := &m.open[len(m.open)-1]
	parent.items++
	if parent.isList && parent.items > m.Items {
		m.fail(fmt.Errorf("the list %.63q has more than %d items: split it into several objects", m.keyAt(1), m.Items))
	}
}

func (m *meter) beginContainer(isList bool) {
	m.countValue()
	if len(m.open) == MaxDepth {
		m.fail(errDepth)
	}
	m.open = append(m.open, container{isList: isList, first: m.values})
}

func (m *meter) endContainer() {
	if len(m.open) == 0 {
		return
	}
	ended := m.open[len(m.open)-1]
	m.open = m.open[:len(m.open)-1]
	name := len(m.keyAt(0))
	if len(m.open) > 0 && m.open[len(m.open)-1].isList {
		name = ended.names
	}
	m.countRepetition(name, m.values-ended.first)
}

// setKey sets the key of the next value. Call it only inside a map.
func (m *meter) setKey(key []byte) {
	if len(key) > maxKey {
		m.fail(errKey)
	}
	m.countRepetition(len(key), len(m.open))
	if size, ok := bytes.CutPrefix(key, []byte(corev1.ResourceHugePagesPrefix)); ok && isAny(m.keyAt(1), resourceLists) {
		m.checkQuantity(size)
	}
	m.open[len(m.open)-1].key = key
}

// countScalar counts a value of size bytes. text returns the value without quotes and escapes.
func (m *meter) countScalar(size int, text func() []byte) {
	m.countValue()
	m.countRepetition(size, len(m.open))
	if len(m.open) == 0 || m.err != nil {
		return
	}
	m.open[len(m.open)-1].names += size
	switch key := m.keyAt(0); {
	case isAny(key, quantityFields) || isAny(m.keyAt(1), resourceLists):
		m.checkQuantity(text())
	case bytes.EqualFold(key, []byte("medium")):
		m.checkQuantity(bytes.TrimPrefix(text(), []byte(corev1.StorageMediumHugePagesPrefix)))
	case string(key) == corev1.LastAppliedConfigAnnotation: // picketd decodes it as an object
		if err := m.JSON(text()); err != nil {
			m.fail(fmt.Errorf("annotation %s: %w", key, err))
		}
	}
}

// Quantities are recognized by the names of their fields, because patches have no type. A test compares the names with the served kinds.
var (
	quantityFields = []string{"divisor", "perContainer", "perPod", "quantity", "sizeLimit"}
	resourceLists  = []string{"allocatable", "allocatedResources", "capacity", "limits", "overhead", "requests", "usage"}
)

// isAny ignores case, as encoding/json does.
func isAny(key []byte, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return len(key) >= len(name) && bytes.EqualFold(key, []byte(name)) })
}

var (
	quantitySyntax = regexp.MustCompile(`^[+-]?[0-9.]*[eEinumkKMGTP]*[+-]?[0-9]*$`)
	largeExponent  = regexp.MustCompile(`^[+-]?[0-9.]*[eE][+-]?0*[1-9][0-9]{2,}$`)
)

func (m *meter) checkQuantity(text []byte) {
	text = bytes.TrimSpace(text)
	if (len(text) > maxQuantity && quantitySyntax.Match(text)) || (bytes.ContainsAny(text, "eE") && largeExponent.Match(text)) {
		m.fail(fmt.Errorf("the quantity in %.63q is out of range: use at most %d digits, and an exponent from -99 to 99", m.keyAt(0), maxQuantity))
	}
}
