package protect

import (
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AnnotationCopy has a DaemonSet's Copy, as lines of the form name=value. Only doors write it.
const AnnotationCopy = prefix + "defaults"

const (
	fieldCanaries = "canaries"
	fieldAdopted  = "adopted-config"
	fieldLost     = "lost"
	fieldNew      = "new"
	fieldChanged  = "placement"
	fieldRemoves  = "removes"
	fieldReturned = "returned"
)

// These are the values of Copy.Lost.
const (
	LostDeleted = "deleted"
	LostInvalid = "invalid"
)

// Copy is what a door adds to a DaemonSet, so that hosts that agree on the DaemonSet's version agree on its waves.
type Copy struct {
	// Values are the defaults; nil if the DaemonSet is not protected.
	Values Values
	// Canaries are the hosts of a first wave that is a number of hosts, sorted.
	Canaries []string
	// Adopted is the number of writes that the DaemonSet's ConfigMaps and Secrets had when a default turned RestartOnConfig on. Until the next
	// write, pods count as having the current contents, so that protection restarts nothing.
	Adopted uint64
	// Lost is set if the fleet's ConfigMap no longer supplies the Values, although no user has turned protection off.
	Lost string
	// Returned is set once a door has returned to a change that was rolled back, until a user changes the revision.
	Returned bool
	Placement
}

// Placement has the facts about the placement of an update that hosts cannot tell. It is zero once the last wave has begun.
type Placement struct {
	// New is set from the creation of a protected DaemonSet.
	New bool
	// Changed is set if the update changes the placement.
	Changed bool
	// Removes is a text such as "3 of 4" while an update removes more than half of the pods. Its first wave then lasts until a promotion.
	Removes string
}

// PlacementOf returns the Placement of a DaemonSet's Copy.
func PlacementOf(annotations map[string]string) Placement {
	text := annotations[AnnotationCopy]
	return Placement{New: field(text, fieldNew) != "", Changed: field(text, fieldChanged) != "", Removes: field(text, fieldRemoves)}
}

// HasReturned returns Copy.Returned.
func HasReturned(annotations map[string]string) bool {
	return field(annotations[AnnotationCopy], fieldReturned) != ""
}

// field returns the value of one line of AnnotationCopy. It does not allocate, because each plan reads several settings.
func field(text, name string) string {
	for line := range strings.SplitSeq(text, "\n") {
		if key, value, _ := strings.Cut(line, "="); key == name {
			return value
		}
	}
	return ""
}

// CopyOf reads a DaemonSet's Copy; zero if it has none.
func CopyOf(annotations map[string]string) (c Copy) {
	text := annotations[AnnotationCopy]
	if text == "" {
		return c
	}
	for _, key := range Keys() {
		if value := field(text, Name(key)); value != "" {
			if c.Values == nil {
				c.Values = Values{}
			}
			c.Values[key] = value
		}
	}
	if names := field(text, fieldCanaries); names != "" {
		c.Canaries = strings.Split(names, ",")
	}
	c.Adopted, _ = strconv.ParseUint(field(text, fieldAdopted), 10, 64) // 0 if there is no such line
	c.Lost, c.Returned, c.Placement = field(text, fieldLost), HasReturned(annotations), PlacementOf(annotations)
	return c
}

// String returns the value of AnnotationCopy.
func (c Copy) String() string {
	var lines []string
	add := func(name, value string) {
		if value != "" {
			lines = append(lines, name+"="+value)
		}
	}
	for _, key := range Keys() {
		add(Name(key), c.Values[key])
	}
	add(fieldCanaries, strings.Join(c.Canaries, ","))
	if c.Adopted > 0 {
		add(fieldAdopted, strconv.FormatUint(c.Adopted, 10))
	}
	add(fieldLost, c.Lost)
	if c.New {
		add(fieldNew, "true")
	}
	if c.Changed {
		add(fieldChanged, "changed")
	}
	add(fieldRemoves, c.Removes)
	if c.Returned {
		add(fieldReturned, "true")
	}
	return strings.Join(lines, "\n")
}

// Store replaces the Copy of a DaemonSet.
func (c Copy) Store(meta *metav1.ObjectMeta) { SetCopy(meta, c.String()) }

// SetCopy sets AnnotationCopy, or removes it if the text is empty.
func SetCopy(meta *metav1.ObjectMeta, text string) {
	if text == "" {
		delete(meta.Annotations, AnnotationCopy)
		return
	}
	metav1.SetMetaDataAnnotation(meta, AnnotationCopy, text)
}
