// Package reference keeps docs/reference current. The packages that own the data generate their pages in a test named TestReference,
// which calls Check. This package's own tests generate the page of reasons, and compare the manual with the source: every reason that the
// agent can report, and every annotation and label, must have an entry. They also check that no code reads the wording of a message.
package reference
