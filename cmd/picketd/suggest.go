package main

import (
	"reflect"
	"strings"

	"github.com/picketd/picket/internal/text/typo"
)

// maxTypos is the number of typing errors up to which a key is suggested.
const maxTypos = 2

// suggestKey returns a hint for an unknown key of a section: a similar key, or else the list of keys that exist.
func suggestKey(word string, section reflect.Type, prefix string) string {
	var here []string
	for i := range section.NumField() {
		if name := section.Field(i).Tag.Get("yaml"); name != "-" {
			here = append(here, name)
		}
	}
	if name, ok := typo.Nearest(word, here, maxTypos); ok {
		return ": did you mean " + prefix + name + "?"
	}
	var elsewhere []string
	for _, k := range keys {
		if last := k.name[strings.LastIndexByte(k.name, '.')+1:]; strings.EqualFold(last, word) {
			elsewhere = append(elsewhere, k.name)
		}
	}
	if len(elsewhere) > 0 {
		return ": did you mean " + strings.Join(elsewhere, " or ") + "?"
	}
	return "; valid keys here are " + strings.Join(here, ", ")
}
